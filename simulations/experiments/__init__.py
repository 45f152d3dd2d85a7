"""Experiments on the protocol, beside what theory predicts.

No plan, fixture or demo may know them.

    scenarios   one question each, answered by the core in virtual time
    model       arrays instead of nodes, for pools that are too large to simulate
"""
