"""Kills a node at random moments and restarts it from its snapshot while events are fired.

It must not know the simulator or the agent.
"""
