# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=data-2 -encrypt-file=key -retry-join=10.0.0.1 -event-handler='user:job=cat >>ran'
