"""Forwards requests that another agent must answer, through the server port.

It does not know the routes, or what a request means.

    client --1--> server of its datacenter --2--> server of another datacenter --3--> its leader

A client knows only its own datacenter. Requests for another one go through a server, which knows
all servers from the WAN pool. Requests for a leader go to it directly if it is known, and otherwise
through another server. Gossip tags say which members are servers, which port they use and whether
they speak this protocol; see `agent.pools.servers`.

A request takes at most two hops, or three if it is for a leader. This prevents loops between agents
that disagree about who serves it.

`messages` defines the format, `envelope` seals it with the gossip key, and `challenges` prevents
replays. `forwarder` sends requests and `agent.http.forward_listener` answers them.
"""
