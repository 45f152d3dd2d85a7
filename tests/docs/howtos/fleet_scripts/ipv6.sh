gossip agent -node=one -bind=::1 -client=::1 -data-dir=/var/lib/gossip
gossip agent -node=two -bind=::1 -client=::1 -data-dir=/var/lib/gossip-two -serf-lan-port=8311 -http-port=8510 -join=[::1]:8301
gossip members -http-addr=[::1]:8500
