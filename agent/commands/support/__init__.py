"""Shared code of the commands: base class, HTTP client, arguments and output.

It knows no single command, and loads neither asyncio nor the gossip layer.
"""
