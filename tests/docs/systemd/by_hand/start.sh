echo 'retry_join = ["10.0.0.1", "10.0.0.2"]' >/etc/gossip-agent/join.hcl
echo 'data_dir = "/var/lib/gossip-agent"' >>/etc/gossip-agent/join.hcl
systemctl daemon-reload
systemctl enable --now gossip-agent
gossip members
