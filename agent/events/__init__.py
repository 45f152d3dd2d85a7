"""The user events of an agent: firing and screening them, keeping recent ones and cursors, and merging bursts.

It does not know who reads them. `gossip.serf.event_log` defines the words.
"""
