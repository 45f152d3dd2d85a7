install -d -o gossip-agent -g gossip-agent /srv/web
install docs/examples/systemd/deploy-web /usr/local/bin/
install -D -m 0644 docs/examples/systemd/deploy.conf /etc/systemd/system/gossip-agent.service.d/deploy.conf
install -m 0644 docs/examples/systemd/50-gossip-deploy.rules /etc/polkit-1/rules.d/
systemctl restart polkit    # it may have tried the file before that was readable
echo 'event_handlers = ["latest:deploy=/usr/local/bin/deploy-web"]' >/etc/gossip-agent/deploy.hcl
systemctl daemon-reload
systemctl restart gossip-agent
