gossip keygen >key                        # copy it to every host
# 1. members get the key, and still send and accept plain text
echo '{"encrypt_verify_incoming": false, "encrypt_verify_outgoing": false}' >verify.json
# on 10.0.0.1
gossip leave
gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -retry-join=10.0.0.2 -encrypt-file=key -config-file=verify.json
# on 10.0.0.2
gossip leave
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -retry-join=10.0.0.1 -encrypt-file=key -config-file=verify.json
# on 10.0.0.1
gossip keyring -list                      # continue when every member has the key: [2/2]
# 2. members encrypt, and still accept plain text
echo '{"encrypt_verify_incoming": false}' >verify.json
gossip leave
gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -retry-join=10.0.0.2 -encrypt-file=key -config-file=verify.json
# on 10.0.0.2
gossip leave
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -retry-join=10.0.0.1 -encrypt-file=key -config-file=verify.json
# 3. members accept nothing else
gossip leave
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -retry-join=10.0.0.1 -encrypt-file=key
# on 10.0.0.1
gossip leave
gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -retry-join=10.0.0.2 -encrypt-file=key
gossip members
