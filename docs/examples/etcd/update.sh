#!/bin/sh
# Runs under the lock: reads the set, works for a second, and writes it back with one more value.
set -e
old=$(etcdctl get set --print-value-only)
echo "$GOSSIP_NODE" >"$GOSSIP_SHARED/holder"
sleep 1
# Like most clients, try again while the member has no leader.
until printf '%s\n%s\n' "$old" "$VALUE" | etcdctl --command-timeout=2s put set; do sleep 0.2; done
touch "$GOSSIP_SHARED/stored-$VALUE"
