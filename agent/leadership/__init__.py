"""Decides which server leads a datacenter, and runs the leader's work.

It does not know the interfaces, nor the agent that holds it.
"""
