"""The agent's Serf RPC interface, compatible with the genuine ``serf`` command."""
