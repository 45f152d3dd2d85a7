"""Questions to other members, and the program's answers: calls to one member, and queries to many.

    asking       sends the calls of `Cluster.ask`
    answering    receives them
    queries      the replies to `Cluster.query`, and the handlers of `Cluster.on_query`
    running      runs the program's functions, for calls, queries and events alike
    member_data  publishes this member's data, and fetches another's with a call
    owner_calls  calls the owner of a key, and the next one if that fails
    reports      asks members about their runs, services and checks, and answers that

The core gossips the queries (`gossip/serf/queries/`).

A call may be large, so it uses TCP and bypasses the core. Its path:

1. `gossip/calls/asking.py` opens a *channel* to the member: a persistent connection that starts
   with a TCP ping (`gossip/wire/ask.py`).
2. The member's node checks the key, the label and the name in the ping. Then
   `gossip/driver/streams.py` passes the connection to `gossip/calls/answering.py`, so the
   connection no longer counts against the node's connection limit. Calls never reach the node or
   its flight record.
3. `gossip/driver/channel.py` sends and receives the frames of `gossip/wire/frames.py`, and
   `gossip/calls/running.py` runs the handler.

It may import the core, `system/`, `driver/`, `delivery/` and `view/`.
"""
