"""Runs asyncio programs in virtual time on simulated machines and networks.

It must not know which programs it runs, or pytest.
"""

from simulations.virtual.loop import StalledError, VirtualLoop
from simulations.virtual.machine import VirtualMachine

__all__ = ["StalledError", "VirtualLoop", "VirtualMachine"]
