gossip keygen >key                        # copy it to every host
# on 10.0.0.2
gossip leave && flock data-2/agent.lock true    # flock waits until the agent has exited
rm data-2/serf/*.keyring
# on 10.0.0.1
gossip leave && flock data-1/agent.lock true
rm data-1/serf/*.keyring
gossip agent -node=one -bind=10.0.0.1 -data-dir=data-1 -encrypt-file=key
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=data-2 -encrypt-file=key -retry-join=10.0.0.1
gossip events -retained || echo "status $?"    # 2 if events are set aside
gossip events -adopt                      # at one member, for the whole pool
