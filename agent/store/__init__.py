"""The state of a datacenter, kept by its leader: the catalog, keys, sessions and ACL tokens.

    write --queue--> rules, in SQLite on a thread --committed--> mirrors in memory --> readers
                                                         |
                                                         +--> blocking queries, timers

A write is validated, stored and synced to disk before it is acknowledged or visible. Reads use the
mirrors on the event loop and never touch the disk.

    entries, writes, changes          what is stored, what is requested, what a write did
    rules/                            turns a write into changes; has no clock
    sqlite, rows                      the engine and its tables
    catalog_file, copies              the file, its checks and its backup
    catalog, keys, sessions, tokens   the mirrors
    watch, timers                     blocking queries; session TTLs and lock delays
    store                             puts them together
"""
