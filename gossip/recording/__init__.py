"""The flight recorder: keeps a node's recent inputs so that they can be replayed offline.

It may import the core. It knows neither the driver that calls it nor the simulator that replays its files.
"""
