gossip tls ca create && gossip tls cert create -client -additional-ipaddress=10.0.0.1
(umask 077; gossip keygen >ci.token; gossip keygen >gossip.key)
cat >ci.json <<'END'
{
  "addresses": {"https": "10.0.0.1"}, "ports": {"https": 8501},
  "cert_file": "dc1-client-consul-0.pem", "key_file": "dc1-client-consul-0-key.pem",
  "http_config": {"trust_local": false},
  "http_tokens": [{"name": "ci", "secret_file": "ci.token",
                   "rules": "event \"deploy\" { policy = \"write\" } node \"\" { policy = \"read\" } service \"\" { policy = \"read\" }"}]
}
END
gossip agent -node=web-1 -bind=10.0.0.1 -data-dir=/var/lib/gossip -encrypt-file=gossip.key -config-file=ci.json -event-handler='latest:deploy=cat >installed-version'
# on 10.0.0.9: the CI job, with copies of ci.token and consul-agent-ca.pem
export CONSUL_HTTP_ADDR=https://10.0.0.1:8501 CONSUL_CACERT=consul-agent-ca.pem CONSUL_HTTP_TOKEN_FILE=ci.token
gossip event -batch=1 -wait=5m deploy v2
gossip receipts -expect=v2 deploy
