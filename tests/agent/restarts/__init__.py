"""Kills a node or an agent at random moments and restarts it from its files while events are fired.

It must not know the simulator, and knows the agent only as a program.
"""
