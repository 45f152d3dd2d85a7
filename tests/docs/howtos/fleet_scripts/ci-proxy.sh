# on 10.0.0.9: the CI job
export CONSUL_HTTP_ADDR=https://10.0.0.1:8443 CONSUL_CACERT=consul-agent-ca.pem CONSUL_HTTP_TOKEN_FILE=ci.token
gossip event -batch=1 -wait=5m deploy v3
