"""The agent's configuration: declared in `settings`, read by `parse`, validated by `rules`.

The result is a `schema.AgentConfig`. This package does not know the running parts that the settings
are for.
"""
