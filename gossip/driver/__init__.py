"""Runs a node under asyncio: its sockets, timers and files.

It has no protocol logic, and does not know the application's interface. It may import the core,
`recording/` and `system/`.
"""

from gossip.driver.driver import Driver

__all__ = ["Driver"]
