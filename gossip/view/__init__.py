"""What a member knows about its pool. Nothing here changes the pool.

    view          the member list, subscriptions and waits for changes: the base class of `Cluster`
    insight       adds what explains or checks a pool, such as counts, paths and evidence
    member_index  finds members by name, tag, address or node ID
    member_waits  carries out `Cluster.wait_for_members`
    owners        chooses the member that owns a key
    own_failures  finds out that others have declared this member failed
    timeline      tells how long ago something happened, across stalls and suspensions

It may import the core, `system/`, `driver/` and `delivery/`.
"""
