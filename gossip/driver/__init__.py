"""Runs a node under asyncio: its sockets, timers and files.

It has no protocol logic, and does not know the application's interface.
"""

from gossip.driver.driver import Driver

__all__ = ["Driver"]
