"""The agent's configuration: declared in `schema`, read by `parse`, validated by `rules`.

It does not know the running parts that the settings are for.
"""
