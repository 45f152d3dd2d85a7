"""One real agent in a large pool, whose other members are all played by this process.

The played members use only the wire format, and must not know which system the agent is.
"""
