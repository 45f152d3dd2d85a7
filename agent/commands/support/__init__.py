"""Shared code of the commands: base class, HTTP client, arguments and output."""
