gossip keygen >prod.key
gossip keygen >staging.key
# on 10.0.0.1: production, and a backup of it
gossip agent -node=web-1 -bind=10.0.0.1 -data-dir=data-1 -encrypt-file=prod.key -event-handler='latest:deploy=cat >>ran-1'
gossip event -retain -handled deploy v1
gossip leave && flock data-1/agent.lock true    # flock waits until the agent has exited
cp -a data-1 backup
# restore the backup: the same member, so nothing else is needed
mv data-1 broken && cp -a backup data-1
gossip agent -node=web-1 -bind=10.0.0.1 -data-dir=data-1 -encrypt-file=prod.key -event-handler='latest:deploy=cat >>ran-1'
# on 10.0.0.2: a second machine from that image needs its own name and node ID
cp -a backup data-2 && rm data-2/node-id
gossip agent -node=web-2 -bind=10.0.0.2 -data-dir=data-2 -encrypt-file=prod.key -event-handler='latest:deploy=cat >>ran-2' -retry-join=10.0.0.1
# on 10.0.0.3: a clone for staging also needs its own key
cp -a backup data-3 && rm data-3/node-id
gossip agent -node=web-3 -bind=10.0.0.3 -data-dir=data-3 -encrypt-file=staging.key -event-handler='latest:deploy=cat >>ran-3'
gossip events -retained || echo "status $?"    # 2: production's v1 is set aside
gossip events -discard
gossip event -retain -handled deploy v2-test
# move that machine to production: the stored keyring would override the configured key
gossip leave && flock data-3/agent.lock true
rm data-3/serf/*.keyring
gossip agent -node=web-3 -bind=10.0.0.3 -data-dir=data-3 -encrypt-file=prod.key -event-handler='latest:deploy=cat >>ran-3' -retry-join=10.0.0.1
gossip receipts deploy || echo "status $?"     # 2: staging's v2-test is set aside
gossip events -discard
until gossip receipts deploy; do sleep 1; done
