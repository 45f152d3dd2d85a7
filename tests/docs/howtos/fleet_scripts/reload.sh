echo '{"tags": {"tier": "web"}}' >agent.json
gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -config-file=agent.json
sed -i s/web/cache/ agent.json
gossip reload                             # or SIGHUP
gossip members -detailed
