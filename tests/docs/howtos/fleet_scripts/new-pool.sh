gossip keygen >key                        # copy it to every host
# on 10.0.0.1
gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -encrypt-file=key
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -encrypt-file=key -retry-join=10.0.0.1
# on 10.0.0.1 again
gossip keyring -list
gossip keyring -rotate                    # install and use a new key, remove the old ones
gossip keygen >key
gossip keyring -install=- <key            # a single step; - reads the key from standard input
gossip keyring -remove=- <key
