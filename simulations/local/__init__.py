"""Local processes, such as one agent, with their ports, HTTP requests and polling.

It must not know the simulator, or how agents form a cluster.
"""
