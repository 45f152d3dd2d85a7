"""Searches for faults between datacenters, with whole agents in virtual time.

    story   what a story is, and the one that a seed draws
    rules   the judge, which must not know the agent
    sites   the agents, their links, and the commands that people run
    stage   takes the steps, and tells the judge what happened

A site is named by one letter. Site ``e`` has the server ``e0`` and the client ``e1``.
See "Datacenters" in tests/RULES.md.
"""
