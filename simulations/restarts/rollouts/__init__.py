"""Rollouts on real agents, through clean stops, rival rollouts and killed commands.

The truth is what the handlers wrote and what the run did. It must not come from an agent's answers.
"""
