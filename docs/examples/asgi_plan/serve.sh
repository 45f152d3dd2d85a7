#!/bin/sh
# Runs ../asgi_service.py with two workers on one node of a plan.
export POOL_BIND="$GOSSIP_ADDRESS"
POOL_SEEDS=$(echo "$GOSSIP_PEERS" | sed 's/:[0-9]*//g')
export POOL_SEEDS
exec python -m uvicorn asgi_service:app --app-dir .. --workers 2 \
    --host "$GOSSIP_ADDRESS" --port "$PORT" --no-access-log
