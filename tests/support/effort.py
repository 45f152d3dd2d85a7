"""The number of examples in property tests (G-4).

The default is T1. For more, run ``EFFORT=T2 pytest --timeout=0 tests/gossip/properties``.
"""

from __future__ import annotations

import os

from hypothesis import settings

__all__ = ["IS_NIGHTLY", "MACHINES"]

_SIZES = {"T1": (200, 50), "T2": (5_000, 100), "T3": (50_000, 200)}
_examples, _steps = _SIZES[os.environ.get("EFFORT", "T1")]

IS_NIGHTLY = os.environ.get("EFFORT", "T1") != "T1"
"""Whether the longer searches run too. `tests/support/seeds.py` gives them fresh seeds."""
MACHINES = settings(max_examples=_examples, stateful_step_count=_steps, deadline=None)
"""Settings of the stateful machines."""
