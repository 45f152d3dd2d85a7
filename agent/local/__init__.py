"""The services and checks of this agent, and their synchronization with the catalog.

It does not know the interfaces, nor who leads.
"""
