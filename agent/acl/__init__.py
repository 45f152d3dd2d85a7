"""Consul's legacy ACL system: a token is a secret ID with rules.

    request --> token --`resolver`--> `rights`, compiled from its `rules` --> compared with `needs`

Each HTTP route declares what it needs; see `agent.http.access`.
"""
