"""User events as Serf has them: fired, gossiped, and exchanged in push/pulls.

It does no I/O. `gossip/serf/event_log/` adds sequence numbers, the log and pulls, and its `past.py`
decides which events a newcomer skips.

    user_events    fires, receives and delivers events; read it first
    ring           Serf's buffer of recent events, which drops duplicates
    pacing         limits the rate of events to what that buffer holds
    neighbors      forwards a lone event with fewer copies
    lone           ends the gossip of events that were fired long before a join
    brief          leaves events out of a push/pull that they would not change
    retained       what a push/pull says about retained events
    confirmations  which of our own events a peer is known to have
    handover       gives the others to a peer at our close
    takeover       that peer's side, which passes them on
    last_changes   sends new tags or a force-leave at our close

It may import `gossip/serf/state.py` and the files below it, `status/`, `queries/`, `survivors.py`,
and the lower files of `event_log/`. `gossip/serf/__init__.py` orders the files of the two folders.
"""
