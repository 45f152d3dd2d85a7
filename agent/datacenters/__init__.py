"""Events for other datacenters: which ones there are, and how a retained event reaches them late."""
