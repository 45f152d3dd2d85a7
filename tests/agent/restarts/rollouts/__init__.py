"""Rollouts on processes, under real signals.

`tests.agent.deployments` searches everything else.

The truth is what the handlers wrote and what the run did. It must not come from an agent's answers.
"""
