#!/bin/sh
# Runs a command beside a new Kubernetes of one node, which has no route out.
# Usage: cluster.sh CACHE COMMAND...
#
# node.sh starts the cluster and the command in new namespaces, below one new cgroup of each
# controller. Links, firewall rules, mounts and processes end with the namespaces. The cgroups do
# not, so this script removes them.
set -eu
name=gossip-kubernetes-$$
groups=
node=

# The machine's settings that the kubelet and kube-proxy would change if node.sh let them.
settings() {
    (cd /proc/sys && grep -s '' vm/overcommit_memory vm/panic_on_oom kernel/panic \
        kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes) || true
}
before=$(settings)

# A cgroup can be removed only after its last process has ended.
remove_cgroups() {
    for _ in $(seq 300); do
        find $groups -depth -type d -delete 2>/dev/null || true
        ls -d $groups 2>/dev/null | grep -q . || return 0
        sleep 0.1
    done
    echo "cannot remove the cgroups $name" >&2
    return 1
}

clean_up() {
    trap '' HUP INT TERM
    # unshare passes only this signal on to process 1, whose end kills all others.
    [ -z "$node" ] || kill -KILL "$node" 2>/dev/null || true
    [ -z "$groups" ] || remove_cgroups
    if [ "$(settings)" != "$before" ]; then
        printf 'the settings of the machine have changed. They were:\n%s\n' "$before" >&2
        exit 1
    fi
}
trap clean_up EXIT
trap 'exit 130' HUP INT TERM

# Each new cgroup lies below the caller's, so that the cluster stays within the caller's limits.
while IFS=: read -r _ controller path; do
    [ -n "$controller" ] || continue  # the line of cgroups v2
    parent=/sys/fs/cgroup/${controller#name=}$path
    groups="$groups $parent/$name"
    mkdir "$parent/$name"
    if [ "$controller" = cpuset ]; then
        cat "$parent/cpuset.cpus" >"$parent/$name/cpuset.cpus"
        cat "$parent/cpuset.mems" >"$parent/$name/cpuset.mems"
    fi
done </proc/self/cgroup

enter='
for group in $1; do echo $$ >"$group/cgroup.procs"; done
shift
exec unshare --cgroup --net --mount --uts --ipc --pid --mount-proc --kill-child "$@"
'
# In the background, because a shell runs no trap while it waits for a command in the foreground.
sh -euc "$enter" sh "$groups" "$(dirname "$0")/node.sh" "$@" &
node=$!
status=0
wait $node || status=$?
node=
exit $status
