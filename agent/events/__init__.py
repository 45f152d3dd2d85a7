"""The user events of an agent: firing them, keeping the recent ones, and merging bursts.

It does not know who reads them.
"""
