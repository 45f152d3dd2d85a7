"""A seeded search for wrong states of the catalog between two writes of an agent.

`draw` makes a `story`, `play` runs it on a `rig` in virtual time, and `judge` looks at the catalog
after every write. `exceptions` lists what it tolerates, and `shrink` shortens a failing story.
"""
