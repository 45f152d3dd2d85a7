"""An agent's user events: firing, screening, the recent ones, and merged bursts.

It does not know who reads them. `gossip.serf.event_log` defines the words.
"""
