"""Decides which server leads a datacenter, and runs the leader's work."""
