"""Planted bugs: known protocol mistakes, reintroduced to test the checkers.

The checkers and campaigns must not know them.

Each bug patches the core for the duration of a test. A checker's silence on the real core means
something only if the checker catches its planted bug.

    bugs          the table: one line per bug
    mistakes      the faulty replacements
    experiments   the faults under which they show
    stories       bugs of the whole library, which the stories of a campaign catch
    hunt          tries seeds until the checker reports the bug
"""

from simulations.selftest.planted.bugs import PLANTED
from simulations.selftest.planted.hunt import MAX_SEEDS, Planted, hunt

__all__ = ["MAX_SEEDS", "PLANTED", "Planted", "hunt"]
