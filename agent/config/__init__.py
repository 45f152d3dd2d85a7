"""The agent's configuration: declared in `schema`, read by `parse`, validated by `rules`."""
