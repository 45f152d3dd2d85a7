gossip tls ca create                      # consul-agent-ca-key.pem can sign server certificates: keep it off the agents
gossip tls cert create -server            # for each server
gossip tls cert create -client            # for each client
# on 10.0.0.1: servers first. They accept both TLS and plain connections
cat >server/tls.json <<END
{"ca_file": "consul-agent-ca.pem", "cert_file": "dc1-server-consul-0.pem", "key_file": "dc1-server-consul-0-key.pem"}
END
gossip reload
# on 10.0.0.2: then all agents connect with TLS, and send tokens
cat >client/tls.json <<END
{"ca_file": "consul-agent-ca.pem", "cert_file": "dc1-client-consul-0.pem", "key_file": "dc1-client-consul-0-key.pem"}
END
echo '{"verify_server_hostname": true}' >client/outgoing.json
gossip reload
# on 10.0.0.1: servers too
echo '{"verify_server_hostname": true}' >server/outgoing.json
gossip reload
echo '{"verify_incoming": true}' >server/incoming.json    # last: refuse plain connections
gossip reload
# on 10.0.0.2
curl http://127.0.0.1:8500/v1/catalog/service/consul      # answered by the server
