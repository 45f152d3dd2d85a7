"""Retained events: the newest event of each name and selector, which every member keeps.

Retained events are replicated state, not messages. Each member has the same `table`, whose digest is
sent in push/pulls. `spreading` compares tables over TCP when digests differ, and after a change.
`histories` orders the entries of tables that began independently. `aside` stores the events that
were set aside because the member may have moved to another pool. `retained_events` coordinates these parts.
While members agree, they send only that digest of 32 bytes. A pool that has never retained an event
does not even send the digest.

A retained event is also fired as an ordinary one, which is how running members usually receive it.
This folder must not know handlers: `gossip.handlers.catch_up` finds the retained events that a
handler has yet to run.

The event log cannot hold a retained event, because the log expires and a newcomer skips it. The
path of a retained event:

1. `gossip/retained/retained_events.py` merges the event into `gossip/retained/table.py`, and writes
   the file. If the write fails, it asks other members whether they have stored the event.
2. `gossip/retained/spreading.py` sends the event to other members, with the calls of
   `gossip/wire/retained.py`. The core only carries the table's digest in push/pulls. From that
   digest, a newcomer or a member that was away detects that its table differs.
3. If two tables began independently, their Lamport times are not comparable, so
   `gossip/retained/histories.py` orders their entries by the time of day. If an earlier
   deployment still replaces a later one, `agent/deploy/undone.py` detects that in the members'
   reports.
4. If no event of that name waits for a `latest` handler, its reader asks
   `gossip/handlers/catch_up.py`, which checks in the handler's record whether the retained event
   still has to run. If the ordinary copy arrives after that run, the handler does not run again, and
   the copy's receipt reports the outcome of that run.

It may import the core, `system/`, `driver/`, `delivery/`, `view/`, `calls/` and `joining/`.
"""
