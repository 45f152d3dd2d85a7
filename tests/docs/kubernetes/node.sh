#!/bin/sh
# Process 1 of the namespaces that cluster.sh makes. It starts Kubernetes, and then runs the command.
# Usage: node.sh CACHE COMMAND...
set -eu
[ $$ = 1 ] || { echo "node.sh would change this machine: use cluster.sh" >&2; exit 1; }
cache=$1
shift
config=$(realpath "$(dirname "$0")/config")
state=/run/gossip-kubernetes
address=10.200.0.1  # also in config/ and in cluster.py
export GOSSIP_KUBERNETES_PATH="$cache/programs/bin:/usr/sbin:/usr/bin:/sbin:/bin"

# Nothing is inherited, so neither a KUBECONFIG nor a proxy of the caller applies.
isolated() {
    env -i PATH="$GOSSIP_KUBERNETES_PATH" HOME=$state KUBECONFIG=$state/kubeconfig "$@"
}

start() {
    isolated "$@" >"$cache/logs/$1.log" 2>&1 &
}

await() {
    deadline=$(($(date +%s) + 180))
    until isolated "$@" >/dev/null 2>&1; do
        if [ "$(date +%s)" -gt $deadline ]; then
            echo "the cluster did not start: '$*' still fails. The logs are in $cache/logs" >&2
            exit 1
        fi
        sleep 0.5
    done
}

make_network() {
    hostname node
    ip link set lo up
    ip link add node up type bridge
    ip address add $address/32 dev node
}

hide_the_machine() {
    for folder in /run /var/lib /var/log; do
        mount -t tmpfs private $folder
    done

    # kube-proxy would resize the kernel's table of connections through a writable /sys.
    mount -t sysfs -o ro sysfs /sys
    # Mounted anew, each hierarchy has the cluster's cgroup as its root.
    mount -t tmpfs cgroups /sys/fs/cgroup
    for controller in $(cut -d : -f 2 /proc/self/cgroup); do
        case $controller in
        name=*) options=none,$controller ;;
        *) options=$controller ;;
        esac
        folder=/sys/fs/cgroup/${controller#name=}
        mkdir "$folder"
        mount -t cgroup -o "$options" cgroup "$folder"
    done

    # The kubelet demands these values, which belong to no namespace. So it reads them from plain
    # files, and protectKernelDefaults forbids it to write any.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        file=$(mktemp -p /run)
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
}

make_credentials() {
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >tokens
    sed -i "s/TOKEN/$token/" kubeconfig
    openssl genrsa -out accounts.key 2>/dev/null
}

start_kubernetes() {
    start etcd --data-dir=/var/lib/etcd
    start containerd --config=containerd.toml
    # This etcd is too old for the watch cache.
    start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --watch-cache=false \
        --advertise-address=$address --service-cluster-ip-range=10.96.0.0/24 \
        --cert-dir=certificates --token-auth-file=tokens \
        --kubelet-preferred-address-types=InternalIP --service-account-issuer=https://node \
        --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key
    await ctr version
    for file in "$cache"/images/*.tar; do
        isolated ctr --namespace=k8s.io images import "$file" >/dev/null
    done
    await kubectl get --raw=/readyz

    start kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 \
        --flex-volume-plugin-dir=/run/volume-plugins
    start kube-scheduler --kubeconfig=kubeconfig --leader-elect=false --secure-port=0
    start kubelet --kubeconfig=kubeconfig --config=kubelet.yaml --node-ip=$address
    # With these zeros, it leaves the kernel's tracking of connections as it is.
    start kube-proxy --kubeconfig=kubeconfig --oom-score-adj=0 --conntrack-max-per-core=0 \
        --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
    start coredns
    await kubectl wait --for=condition=Ready node/node
    await kubectl get serviceaccount default
}

make_network
hide_the_machine
mkdir -p "$cache/logs"
cp -r "$config" $state
(
    cd $state
    make_credentials
    start_kubernetes
)

# Not exec: process 1 must collect the orphans of the cluster.
GOSSIP_TESTS_OWN_NETWORK=1 "$@" || exit $?
