# The agents of deploy-to-zone.toml and deploy-to-sites.toml. The handler "installs" the event's
# payload as the node's version.
event_handlers = ["latest:deploy=cat > \"$GOSSIP_SHARED/$GOSSIP_NODE.version\""]
