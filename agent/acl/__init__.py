"""Consul's legacy ACL system: a token is a secret ID with rules.

It does not know the routes, nor the agent that it guards.

    request --> token --`resolver`--> `rights`, compiled from its `rules` --> compared with `needs`

Each HTTP route declares what it needs; see `agent.http.access`. The gossip keys have a further
rule, with or without ACLs; see `key_access`.
"""
