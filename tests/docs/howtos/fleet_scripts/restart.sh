# on 10.0.0.3
gossip agent -node=three -bind=10.0.0.3 -data-dir=/var/lib/gossip -join=10.0.0.1 &
kill -9 $!                                # as if the machine had lost power
gossip agent -node=three -bind=10.0.0.3 -data-dir=/var/lib/gossip &
gossip members                            # three is alive again, without -join
