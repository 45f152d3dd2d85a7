"""Checkers for the safety invariants (S and E) in tests/RULES.md.

They must not know the plan that causes the faults.

For S16 (the HTTP index), they check the registry version from which the index derives. S19 is
tested with the snapshot files. The world itself reports S20 (no input crashes a node).
"""

from simulations.campaign.checkers.brief import BriefStatesSuffice
from simulations.campaign.checkers.clocks import LTimes
from simulations.campaign.checkers.deliveries import Deliveries
from simulations.campaign.checkers.event_log import Cursors, EventLimits
from simulations.campaign.checkers.latest import LatestHandlers
from simulations.campaign.checkers.limits import (
    BoundedAmplification,
    BoundedState,
    NoPlaintextLeak,
)
from simulations.campaign.checkers.membership import (
    IncarnationMonotonic,
    LegalTransitions,
    NoForeignMember,
    NoResurrection,
    OneMetaPerIncarnation,
    OnlyOwnerIncrements,
    SelfAlive,
    UniqueName,
)
from simulations.campaign.checkers.moves import LiveHolderStays
from simulations.campaign.checkers.pools import NoForeignMessage
from simulations.campaign.checkers.receipts import LargeEventsArePulled, ReceiptLimits, TrueReceipts
from simulations.campaign.checkers.revivals import NoRevival
from simulations.campaign.checkers.telling import (
    Events,
    EventsMatchTable,
    IndexMonotonic,
    LeaveIsFinal,
)
from simulations.campaign.checkers.verdicts import NoVerdictOnTheLiving
lazy from simulations.world.watch import Checker

__all__ = ["CHECKERS"]

CHECKERS: tuple[type[Checker], ...] = (
    LiveHolderStays, NoRevival,
    IncarnationMonotonic, OnlyOwnerIncrements, NoResurrection, LegalTransitions,
    OneMetaPerIncarnation, SelfAlive, UniqueName, LTimes, Events, NoForeignMember, BoundedState,
    NoForeignMessage,
    BoundedAmplification, NoPlaintextLeak, IndexMonotonic, EventsMatchTable, LeaveIsFinal,
    NoVerdictOnTheLiving, Deliveries, Cursors, EventLimits, TrueReceipts, ReceiptLimits,
    LargeEventsArePulled, LatestHandlers, BriefStatesSuffice,
)  # fmt: skip
"""Every safety checker; S20 is the world's own."""
