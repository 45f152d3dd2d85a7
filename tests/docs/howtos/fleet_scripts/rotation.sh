gossip keygen >new
gossip keyring -rotate - <new             # install it everywhere, use it everywhere, remove the old keys
mv new key                                # agents that join from now on need this one
gossip keyring -list -local-only          # the keys of this datacenter
