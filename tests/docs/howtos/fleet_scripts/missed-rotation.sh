# on 10.0.0.2
echo "s|\[|[\"$(cat key)\", |" | sed -i -f - data-2/serf/*.keyring    # ["OLD"] becomes ["NEW", "OLD"]
gossip agent -node=two -bind=10.0.0.2 -data-dir=data-2 -encrypt-file=key -retry-join=10.0.0.1 -event-handler='user:job=cat >>ran'
gossip keyring -rotate - <key             # the pool keeps its key, and this agent drops the old one
