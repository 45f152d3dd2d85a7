"""The simulator: production nodes on simulated machines, networks and disks, in virtual time.

It must not know real processes, fault plans, scenarios or reports.
"""
