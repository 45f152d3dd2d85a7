"""What we add to memberlist's failure detection. `docs/protocol.md` gives the reason for each part.

It does not know Serf, and does no I/O.

    early_verdict   declares a member dead before its suspicion ends, if its port refuses connections
    witnesses       asks other members to confirm such a failure first
    verdict_check   pings a member before accepting a dead message about it
    final_ping      pings a suspect just before its suspicion ends
    repeated_accusation
                    resends an unconfirmed accusation to the suspect, in case a partition dropped it
    reminders       tells a dead member of its status, so that it can refute it
    stall_clock     keeps a pause of this process from counting against others
    false_accusers  counts refuted accusations, for diagnosis only
    tcp_only        lists members that answer only over TCP, for diagnosis and for a leave

It may import `gossip/wire/`, and the files of `gossip/swim/` that rank below `transitions.py`.
`gossip/swim/__init__.py` gives that order.
"""
