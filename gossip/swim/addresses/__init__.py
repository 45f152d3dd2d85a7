"""Our additions to memberlist for names that change address, and addresses that another node reuses.

memberlist assumes that a name keeps its address. In containers, names move and addresses are
reused. This folder does not know Serf, and does no I/O.

    claims           a member's name is announced from another address
    reclaim_name     this node takes its own name back from its former address
    held_name        the pool still lists this node's name at a failed member's address
    recipient_check  withholds broadcasts from another node that now has a member's address
    quarantine       keeps a node that changed its datacenter from bridging two pools

It may import `gossip/wire/`, and the files of `gossip/swim/` that rank below `transitions.py`.
`gossip/swim/__init__.py` gives that order.
"""
