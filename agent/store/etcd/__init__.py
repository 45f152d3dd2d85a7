"""The engine of several servers: they share one etcd, and each mirrors all of it in memory.

It does not know gossip or the interfaces.

    writes --`batch`: rules, on a copy--> one transaction that compares the head --> etcd
    mirror <--------- `replica` <-------- `follower`: watch, reload, barrier <--------'

Every transaction replaces one record, the head, and succeeds only if the head is still the one that
its writes were checked against. So all writes have one order, any server may write, and a transaction
whose response was lost can be sent again safely.

    client                requests, failover and login
    records               what is stored under which key
    continuity            whether etcd still has the writes that a server has seen
    election              who leads; needed for serfHealth and timers, not for writes
    upkeep                compaction, versions and the health of the members
    engine                puts them together
"""
