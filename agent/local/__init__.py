"""The services and checks of this agent, and their synchronization with the catalog."""
