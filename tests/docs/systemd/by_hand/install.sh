python3.15 -m venv /opt/gossip-agent
/opt/gossip-agent/bin/pip install -c constraints.txt .
ln -s /opt/gossip-agent/bin/gossip /usr/local/bin/gossip
useradd --system --user-group --home-dir /var/lib/gossip-agent-home --shell /usr/sbin/nologin gossip-agent
install -d -m 0700 -o gossip-agent -g gossip-agent /var/lib/gossip-agent-home
cp docs/examples/gossip-agent.service /etc/systemd/system/
install -D -m 0644 docs/examples/systemd/home.conf /etc/systemd/system/gossip-agent.service.d/home.conf
