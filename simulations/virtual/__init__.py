"""Runs asyncio programs in virtual time on simulated machines and networks.

It must not know pytest, or which programs it runs. The exception is `days`, which hides its jumps
in time from the stall detectors of the library and the agent.
"""

from simulations.virtual.loop import StalledError, VirtualLoop
from simulations.virtual.machine import VirtualMachine

__all__ = ["StalledError", "VirtualLoop", "VirtualMachine"]
