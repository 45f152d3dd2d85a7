"""The values that the agent handles, and their parsers: entries, definitions, watches and tags.

It does no background work, and knows neither the configuration nor the store.
"""
