"""What happened while nobody looked: incidents, routine changes, and the file that keeps them.

It knows nothing of HTTP, and sends nothing to other agents.
"""
