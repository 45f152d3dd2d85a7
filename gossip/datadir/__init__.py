"""Detects at startup that a data directory was copied, renamed or moved to another pool.

One pure function, `compare` in `gossip/datadir/owner.py`, decides whether a starting member
was renamed, copied or moved. `gossip/datadir/directory.py` applies the result in
`Cluster.start`. It sets aside the files of another member or pool, by renaming them before they are
loaded. After a move, it has the retained events set aside too
(`gossip/retained/aside.py`). Last, it replaces the record of who owns the files. So if the
process is killed before that, the next start detects the same change again. No other module decides
whether the files belong to this pool.

It may import the core, `system/`, `driver/`, `delivery/`, `view/`, `calls/`, `joining/`, `retained/`
and `handlers/`.
"""
