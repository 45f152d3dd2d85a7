install -d /etc/gossip-agent
install -m 0640 -g gossip-agent /dev/null /etc/gossip-agent/encrypt.hcl
echo "encrypt = \"$(/opt/gossip-agent/bin/gossip keygen)\"" >/etc/gossip-agent/encrypt.hcl
