"""The simulator: production nodes on simulated machines, networks and disks, in virtual time."""
