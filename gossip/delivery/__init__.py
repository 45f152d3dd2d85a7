"""Takes user events from the program to the core, and all events from the core to the program.

    firing             fires user events at the pool's pace, and collects their receipts
    deliverer          carries out `Cluster.deliver`: its waits, and when its receipts are incomplete
    early_leavers      asks the members that leave between a firing and that collection
    last_events        at a close, waits until a peer has this member's last events
    publishing         has new events written to the log's file, and then passes them on
    event_feed         reads the log from a cursor
    event_names        finds the log's events of one name
    subscriptions      the bounded queues of `Cluster.subscribe`
    argument_warnings  warns of arguments that are accepted but cannot work

The core gossips and orders the events (`gossip/serf/user_events/`), and `gossip/handlers/` runs
functions for them.

It may import the core, `system/` and `driver/`.
"""
