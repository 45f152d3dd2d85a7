"""Calls to one member.

A call may be large, so it takes TCP and bypasses the core. Its path:

1. `gossip/api/calls/asking.py` opens a *channel* to the member: a kept connection that starts with
   a TCP ping (`gossip/wire/ask.py`).
2. The member's node checks the key, the label and its name. Then `gossip/driver/streams.py` passes
   the connection to `gossip/api/calls/answering.py`, so it no longer counts against the node's limit
   on connections. The node and its flight record see no call.
3. `gossip/driver/channel.py` moves the frames of `gossip/wire/frames.py`, and
   `gossip/api/running.py` runs the handler.

`gossip/api/calls/member_data.py` fetches a member's data with such a call.
`gossip/api/calls/owners.py` chooses the owner of a key from the member list, and
`gossip/api/calls/owner_calls.py` calls that owner.
"""
