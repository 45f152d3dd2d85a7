#!/bin/sh
# start.sh redis|sentinel. Both rewrite their configuration, so only the first start makes it.
# They sync it, or a power cut would undo the set-up.
first=${GOSSIP_PEERS%%:*}
cd "$GOSSIP_FOLDER" || exit 1
if [ "$1" = redis ]; then
    [ -e conf ] || [ "$GOSSIP_ADDRESS" = "$first" ] || echo "replicaof $first 6379" >conf
    touch conf
    sync conf .
    exec redis-server ./conf --protected-mode no --appendonly yes --appendfsync always --repl-diskless-sync-delay 0
fi
if [ ! -e conf ]; then
    # Sentinel looks for replicas only every 10 s, so let them connect first.
    until redis-cli -h "$first" info replication | grep -q connected_slaves:2; do sleep 0.2; done
    printf 'sentinel %s\n' "monitor m $first 6379 2" "down-after-milliseconds m 1000" "failover-timeout m 3000" >conf
    sync conf .
fi
exec redis-server ./conf --sentinel --protected-mode no
