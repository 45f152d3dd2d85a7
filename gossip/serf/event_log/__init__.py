"""Dependable user events: numbers per sender, the log of delivered events, and pulls of missing ones.

It knows neither files nor readers, only the bytes that a driver stores (`stored`) and the entries
that readers get (`entries`). Gossip and Serf's ring, the fast path, are in `gossip.serf.user_events`.

These words have one meaning on the whole path of an event, also in the driver and the agent:

    series     the numbered events of one process. Stored and public names call it a run, as do
               those on the wire: `UserEvent.run`, `RunState`. Everywhere else, a run is one
               execution of a handler
    old series one that is no longer in the digest, usually 72 hours after its last event
    origin     the member that fired an event
    stamp      an event's series, number, time and origin. Events of Serf and Consul have none
    birth      the latest time at which an event can have been fired, on this member's clock
    head       the highest number of a series that this member has delivered or given up
    hole       the numbers after a head that this member knows of and has not delivered
    pull       a request over TCP for the events after our heads
    notice     the entry that reports events which were given up
    floor      the Lamport time before which a newcomer skips events
    entry      an event or notice in the log
    position   the number of visible entries up to a point of the log
    cursor     a position as text, which stays valid after a restart
    start      one lifetime of a member's process, as in "the previous start"
    backlog    the events that wait for one handler
    progress file
               holds the `ReaderState` of one handler: its cursor and its unfinished work. Folders,
               log lines and the manual call this file the handler's cursor
    high-water mark
               the highest number of a series that a handler has had
    fingerprint
               a hash of a part of a handler's definition, which identifies it after an edit

The states of an event at one member, in order:

    held       it came before an earlier event of its series, and waits outside the log
    delivered  it is in the log, as either of these:
      hidden     other members can pull it, but it has no position and no reader gets it
      visible    it has a position. It is *withheld* from all readers until it is on
                 disk, and *released* to them afterwards
    delayed    a reader has it and passes it on later, to coalesce or to sort it
    superseded a handler that wants only the latest event of a name skips it for a newer one
    unexpired  it is within the log's limits of age and size, so it is on disk and can be pulled.
               The field for these is `Entries.retained`, which has nothing to do with ``-retain``
    expired    it is beyond those limits. The newest expired entries are *lingering*: they stay in
               memory for local readers and receipts

`agent/events/__init__.py` follows an event from the fire to the list, and
`gossip/handlers/__init__.py` from there to its handlers. The path of its receipts:

1. With `?receipts`, the sender's `gossip/serf/event_log/receipts.py` asks each member until that
   member's receipt is final. Members only answer, so an event that needs no receipts causes no
   replies.
2. At the member, `gossip/serf/event_log/log.py` finds the event. In an agent, it then asks
   `agent/events/screening.py`, which reads the handlers' outcomes from `agent/watches/watcher.py`.
   In an application, it asks `gossip/handlers/functions.py`. In both cases, the outcomes come
   from each handler's record, `gossip/handlers/record.py`.
3. At the sender, `gossip/serf/event_log/verdict.py` decides whether the receipts are complete, and
   `agent/http/api/fire.py` sends the HTTP response.

It may import `gossip/serf/state.py` and the files below it, `status/`, `queries/`, `survivors.py`,
and the lower files of `user_events/`. `gossip/serf/__init__.py` orders the files of the two folders.
"""
