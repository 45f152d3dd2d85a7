"""Reads one agent's events in every way, under bursts and restarts, and checks what each reader got."""
