"""Searches the minute after an outage: much of a pool dies, and a survivor has news.

`draw` turns a seed into a story, `play` runs it on the core in virtual time, and `operations` say
what each survivor must have received. See "Outages" in tests/RULES.md.
"""
