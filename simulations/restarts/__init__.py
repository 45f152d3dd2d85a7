"""Kill a node at random moments and restart it from its snapshot while events are fired."""
