"""The user events of an agent: firing them, keeping recent ones and cursors, and merging bursts.

It does not know who reads them.
"""
