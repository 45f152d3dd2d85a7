"""Helpers for local processes: starting and stopping, ports, HTTP requests and polling."""
