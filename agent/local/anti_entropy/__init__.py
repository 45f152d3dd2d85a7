"""Anti-entropy: keeps this node's catalog entries in step with the agent's local state.

It does not know how checks run.
"""
