"""The HTTP interface, one module per category of Consul's API.

It does not know the process that starts it, nor how the store is kept.
"""
