"""One look at a pool: read the views at the given addresses, then ask the live members in them."""

import asyncio
from dataclasses import dataclass
from zlib import crc32
lazy from collections.abc import Callable, Sequence

from agent.commands.inspect.questions import NoAnswerError
from agent.commands.inspect.views import Pool, Record, View, pools_of, records_of
from gossip.system.resolve import MAX_RESOLVED, Resolver
from gossip.wire.address import join_host_port
lazy from agent.commands.inspect.questions import Questions
lazy from gossip.wire.address import Address

__all__ = ["Contact", "Survey"]

DEFAULT_PORT = 8301
MEMBERS_AT_ONCE = 16
VIEWS_AT_ONCE = 4
"""Fewer than members, because a large view takes CPU time and a silent member takes none."""
RECORDS_MAX = 100_000
"""Different records in all views together. Views share the records that they agree on."""


@dataclass(slots=True)
class Contact:
    """How one member answered. The errors are those of its TCP ping and of its view."""

    member: Record
    udp: bool = False
    tcp_error: NoAnswerError | None = None
    view_error: str = ""


class Survey:
    """Asks at most `limit` members, and keeps the answers.

    Attributes:
        pools: the views that were read; empty if no given address answered.
        failures: a sentence for each given address without a view.
        contacts: the members that were asked, by `Record.identity`.
        unasked: the live members beyond the limit.
    """

    def __init__(self, questions: Questions, limit: int, progress: Callable[[str], None]) -> None:
        self.pools: list[Pool] = []
        self.failures: list[str] = []
        self.contacts: dict[tuple[str, Address | None], Contact] = {}
        self.unasked: list[Record] = []
        self._questions, self._limit, self._progress = questions, limit, progress
        self._views: dict[Address, View] = {}
        self._records: dict[Record, Record] = {}
        self._asking = asyncio.Semaphore(MEMBERS_AT_ONCE)
        self._reading = asyncio.Semaphore(VIEWS_AT_ONCE)
        self._done = 0

    async def run(self, seeds: Sequence[str]) -> None:
        """Look once. Members that only the views of other members list are asked too."""
        self._progress("reading the member list")
        resolver = Resolver(DEFAULT_PORT)
        await asyncio.gather(*(self._ask_seed(seed, resolver) for seed in dict.fromkeys(seeds)))
        while chosen := self._choose():
            self.contacts |= {contact.member.identity: contact for contact in chosen}
            self._show_progress()
            await asyncio.gather(*map(self._ask_member, chosen))
        self.failures.sort()
        self.pools = pools_of(self._views[address] for address in sorted(self._views))

    def _choose(self) -> list[Contact]:
        """Return the next members to ask. A hash spreads them, and picks the same ones next time."""
        live = {record.identity: record for record in self._records if record.live}
        waiting = [record for key, record in live.items() if key not in self.contacts]
        waiting.sort(key=lambda record: crc32(ascii(record.identity).encode()))
        room = self._limit - len(self.contacts)
        self.unasked = waiting[room:]
        return [Contact(record) for record in waiting[:room]]

    async def _ask_seed(self, seed: str, resolver: Resolver) -> None:
        addresses, error = await resolver.start(seed)
        if error:
            self.failures.append(f"{error}.")
        if len(addresses) > MAX_RESOLVED:
            self.failures.append(f"Only {MAX_RESOLVED} of the addresses of {seed} were asked.")
            del addresses[MAX_RESOLVED:]
        errors = dict(
            zip(addresses, await asyncio.gather(*map(self._read, addresses)), strict=True)
        )
        # A name such as localhost has both families, and a node usually listens in only one.
        families = {":" in ip for (ip, _), reason in errors.items() if not reason}
        for address, reason in errors.items():
            if reason and (not families or (":" in address[0]) in families):
                self.failures.append(f"Cannot read {join_host_port(*address)}: {reason}.")

    async def _ask_member(self, contact: Contact) -> None:
        name, address = contact.member.identity
        if address is None:
            contact.tcp_error = NoAnswerError("not a usable address", connected=False)
        else:
            async with self._asking:
                contact.udp, _ = await asyncio.gather(
                    self._questions.ping_udp(name, address), self._ask_over_tcp(contact, address)
                )
        self._done += 1
        self._show_progress()

    async def _ask_over_tcp(self, contact: Contact, address: Address) -> None:
        """Ping first: if another node has the address now, its view says nothing about this pool."""
        try:
            await self._questions.ping_tcp(contact.member.name, address)
        except NoAnswerError as error:
            contact.tcp_error = NoAnswerError(str(error), connected=error.connected)  # no buffers
        else:
            contact.view_error = await self._read(address)

    async def _read(self, address: Address) -> str:
        """Store the view at an address. Return why that failed, or nothing."""
        async with self._reading:
            if address in self._views:
                return ""
            try:
                state = await self._questions.view(address)
            except NoAnswerError as error:
                return str(error)
        too_many = f"the views exceed the limit of {RECORDS_MAX} different records"
        if len(state.nodes) > RECORDS_MAX:
            return too_many
        known = self._records
        records = {record.name: known.get(record, record) for record in records_of(state)}
        new = {record: record for record in records.values() if record not in known}
        if len(known) + len(new) > RECORDS_MAX:
            return too_many
        known |= new
        owners = (one.name for one in records.values() if one.live and one.address == address)
        self._views[address] = View(next(owners, join_host_port(*address)), records, state.skipped)
        return ""

    def _show_progress(self) -> None:
        self._progress(f"asked {self._done} of {len(self.contacts)} members")
