"""Turns requests, files and gossip into catalog entries. `agent.store` stores them."""
