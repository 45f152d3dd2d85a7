"""The planted bugs that the campaign for retained events must catch."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.api.handlers.cursors import UNKNOWN
from gossip.api.handlers.functions import Registration
from gossip.api.handlers.journal import RunJournal
from gossip.api.handlers.record import RunRecord
from gossip.api.handlers.run_table import RunTable
from gossip.api.handlers.runner import HandlerOptions
from gossip.api.retained import keeper as keeper_module
from gossip.api.retained.keeper import Keeper
from gossip.api.retained.table import Table
from simulations.campaign.planted.experiments import CALM
from simulations.campaign.planted.hunt import Planted
from simulations.campaign.planted.mistakes import nothing, replacing
from simulations.campaign.retained.rounds import run

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["RETAINED"]


def _from_seed(first: int) -> Callable[[int], list[str]]:
    """Whole clusters are slow, so a hunt begins at a seed that has the steps that its bug needs."""
    return lambda attempt: run(first + attempt - 1).violations


def _always_latest(given: Registration) -> HandlerOptions:
    return HandlerOptions(given.name, (given.name,), (given.name,))


RETAINED = (
    Planted(
        "handlers are not told of retained events", "E9",
        replacing(Keeper, recheck=nothing), CALM, _from_seed(2),
    ),
    Planted(
        "a restart forgets which retained event has run", "E10",
        replacing(RunJournal, record_for=lambda *_: RunRecord(RunTable(), "", UNKNOWN)), CALM, _from_seed(2),
    ),
    Planted(
        "stored retained events are not loaded", "E11",
        replacing(Keeper, _take_line=nothing), CALM, _from_seed(2),
    ),
    Planted(
        "tombstones of retained events are not passed on", "E12",
        replacing(Table, missing_from=lambda self, _known: tuple(self.events())), CALM, _from_seed(1),
    ),
    Planted(
        "a retained event selects every member", "E13",
        replacing(keeper_module, selects=lambda *_: True), CALM, _from_seed(1),
    ),
    Planted(
        "plain handlers get retained events", "E13",
        replacing(Registration, options=property(_always_latest)), CALM, _from_seed(1),
    ),
)  # fmt: skip
