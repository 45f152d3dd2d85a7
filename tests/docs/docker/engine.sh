#!/bin/sh
# Runs a command beside a new Docker engine, whose only image is the stand-in of base.sh.
# Usage: engine.sh CACHE COMMAND...
#
# The engine and the command share new namespaces. So the bridges, firewall rules, mounts and
# processes end with the command, however it ends. A private /run holds the engine's socket, and
# hides the sockets of the machine's own engine.
set -eu
cache=$1
shift

inside='
cache=$1 state=$2 cgroup=$3
shift 3
mount -t tmpfs run /run
# The engine would keep a key there, whatever its configuration file is.
if [ -d /etc/docker ]; then mount -t tmpfs etc /etc/docker; fi
ip link set lo up

# Debian installs its client beside its engine. A newer client may not speak to that engine.
export GOSSIP_DOCKER_PATH=/usr/sbin:/usr/bin:/sbin:/bin:$PATH
isolated() {
    env -i PATH="$GOSSIP_DOCKER_PATH" \
        DOCKER_HOST=unix:///run/gossip-docker/socket DOCKER_CONFIG=/run/gossip-docker "$@"
}
mkdir -p /run/gossip-docker/cli-plugins
ln -s "$cache/compose/bin/docker-compose" /run/gossip-docker/cli-plugins/

isolated containerd --config "$state/containerd.toml" --root "$state/containerd" \
    >"$cache/containerd.log" 2>&1 &
isolated dockerd --config-file "$state/daemon.json" --data-root "$state/data" \
    --host unix:///run/gossip-docker/socket --containerd /run/containerd/containerd.sock \
    --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "$cgroup" >"$cache/engine.log" 2>&1 &
engine=$!
deadline=$(($(date +%s) + 60))
until isolated docker version >/dev/null 2>&1; do
    if ! kill -0 $engine 2>/dev/null || [ "$(date +%s)" -gt $deadline ]; then
        echo "the Docker engine did not start:" >&2
        tail "$cache/containerd.log" "$cache/engine.log" >&2
        exit 1
    fi
    sleep 0.2
done

tar -C "$cache/base" -c . | isolated docker import \
    -c "ENV PATH=/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin" \
    -c "ENV PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels" - python:3.15-slim >/dev/null

# Not exec: process 1 must collect the orphans of the engine.
GOSSIP_TESTS_OWN_NETWORK=1 "$@" || exit $?
'

state=$(mktemp -d "$cache/engine.XXXXXX")
# A relative name, so that the containers stay within the limits of the caller.
cgroup=gossip-$(basename "$state")

# Namespaces do not take their cgroups and files with them.
clean_up() {
    rm -rf --one-file-system "$state"
    find /sys/fs/cgroup -ignore_readdir_race -type d \( -name "$cgroup" -o -path "*/$cgroup/*" \) -delete
}
trap clean_up EXIT
trap 'exit 130' HUP INT TERM

echo '{}' >"$state/daemon.json"
# The first plugin would create /opt/containerd, and the second is for Kubernetes.
cat >"$state/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.grpc.v1.cri"]
END

unshare --net --mount --pid --mount-proc --kill-child sh -euc "$inside" sh "$cache" "$state" "$cgroup" "$@"
