"""Cuts the power of real agents at work, and checks what the manual says that they keep."""
