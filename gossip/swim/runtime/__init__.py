"""Timers, background jobs and limits, for which memberlist has goroutines and channels.

They make no decision of the protocol, do not know Serf, and do no I/O.

It may import `gossip/wire/`, and the state and output of `gossip/swim/`. Only `inbound` also imports a
source of news, `gossip/swim/inbound_exchange.py`.
"""
