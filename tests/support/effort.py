"""The number of examples in property tests (G-4), and the size of costly samples.

The default is T1. For more, run ``EFFORT=T2 pytest --timeout=0 tests/gossip/properties``.
"""

import os

from hypothesis import settings

from tests.support.seeds import SHIFT

__all__ = ["IS_NIGHTLY", "MACHINES", "sample"]

_SIZES = {"T1": (200, 50), "T2": (5_000, 100), "T3": (50_000, 200)}
_examples, _steps = _SIZES[os.environ.get("EFFORT", "T1")]

IS_NIGHTLY = os.environ.get("EFFORT", "T1") != "T1"
"""Whether the longer searches run too. `tests/support/seeds.py` gives them fresh seeds."""
MACHINES = settings(max_examples=_examples, stateful_step_count=_steps, deadline=None)
"""Settings of the stateful machines."""


def sample(usual, *, nightly):
    """Return the size of a sample for this run.

    A shifted run gets the nightly size too, because a statistical bound needs it on fresh seeds.
    """
    return nightly if IS_NIGHTLY or SHIFT else usual
