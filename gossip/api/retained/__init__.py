"""Retained events: the newest event of each name and selector, which every member keeps.

They are state, not messages. Each member has the same `table`, whose digest travels in push/pulls.
`spreading` compares tables over TCP when digests differ, and after a change. `histories` orders
tables that grew apart, and `aside` holds those from before a move. `keeper` ties these together.

A retained event is also fired as an ordinary one, which is how present members usually get it.
This folder must not know handlers: they ask for what they lack, in `gossip.api.handlers.catch_up`.
"""
