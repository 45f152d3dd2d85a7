"""The parts of ``gossip init`` and ``gossip invite``. The agent knows only the files they write."""
