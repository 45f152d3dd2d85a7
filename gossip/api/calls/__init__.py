"""Calls to one member.

A call may be large, so it uses TCP and bypasses the core. Its path:

1. `gossip/api/calls/asking.py` opens a *channel* to the member: a persistent connection that starts
   with a TCP ping (`gossip/wire/ask.py`).
2. The member's node checks the key, the label and the name in the ping. Then
   `gossip/driver/streams.py` passes the connection to `gossip/api/calls/answering.py`, so the
   connection no longer counts against the node's connection limit. Calls never reach the node or
   its flight record.
3. `gossip/driver/channel.py` sends and receives the frames of `gossip/wire/frames.py`, and
   `gossip/api/running.py` runs the handler.

`gossip/api/calls/member_data.py` fetches a member's data with such a call.
`gossip/api/calls/owners.py` chooses the owner of a key from the member list, and
`gossip/api/calls/owner_calls.py` calls that owner.
"""
