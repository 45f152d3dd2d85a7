"""Changes of the gossip keys while members come and go: a seeded search, and each rule by itself.

`pool` runs library members with files in virtual time, and `story` turns a seed into a story. See
"Rotations" in tests/RULES.md.
"""
