echo 'tags { app = "web" }' >/etc/gossip-agent/tags.hcl
gossip reload
