"""Searches short lives: a job joins a pool, makes one to three calls without a sleep, and ends.

`draw` turns a seed into a story, and `play` runs it on real clusters in virtual time. Each of the
`calls` says what its result has promised. `witness` compares that with what the *residents*, the
pool's long-lived members, have received. See "Short lives" in tests/RULES.md.
"""
