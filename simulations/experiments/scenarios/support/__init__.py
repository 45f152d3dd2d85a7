"""What the scenarios share: theory, switches, slow nodes and recording.

It must not know any particular scenario.
"""
