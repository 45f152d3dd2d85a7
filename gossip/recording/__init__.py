"""The flight recorder: keeps a node's recent inputs so that they can be replayed offline."""
