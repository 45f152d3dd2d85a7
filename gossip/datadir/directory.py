"""Keeps the record of a member's files, and sets aside those of another member or pool.

The rules are in `gossip.datadir.owner`. A start has three steps:

1. `open` compares, and renames the foreign files to ``NAME.aside-NUMBER``. Nothing is deleted.
2. The cluster loads the files that are left.
3. `claim` has the retained events of another pool set aside, and then replaces the record.

The record comes last, so the start after a kill or a full disk finds the same change again.
"""

import asyncio
import logging
from contextlib import ExitStack
from ipaddress import ip_address
from itertools import count
from typing import NamedTuple
lazy from collections.abc import Awaitable, Callable, Iterable, Sequence
lazy from pathlib import Path

from gossip.datadir.old_peers import dial_peers, read_logged_time, read_snapshot
from gossip.datadir.owner import (
    MAX_HOMES,
    Change,
    Home,
    Owner,
    compare,
    has_candidate,
    has_new_seeds,
    is_redirected,
    remembered,
    successor,
)
from gossip.errors import ConfigError
from gossip.swim.addresses.quarantine import DURATION
from gossip.system.files import sync_folder
from gossip.system.locked_file import InUseError, LockedFile
from gossip.system.log_values import Value
from gossip.system.paths import exists, is_file, is_folder, may_exist
from gossip.system.record_file import RecordFile
from gossip.system.stops import run_steps
from gossip.system.tasks import Tasks
from gossip.wire.address import join_host_port, normal_ip
from gossip.wire.keyring import fingerprint
lazy from gossip.joining.retry import Joiner
lazy from gossip.retained.retained_events import RetainedEvents
lazy from gossip.serf.node import Node
lazy from gossip.view.insight import PoolInsight
lazy from gossip.wire.address import Address

__all__ = ["Directory", "Files"]

log = logging.getLogger(__name__)

_LOST_KEYRING = (
    "this member last ran with a gossip key, and would now run in plain text: it has neither {path}"
    " nor keys. Give Config the current key as keys=. To turn encryption off, start once with"
    " verify_incoming=False, and then leave keyring_file out"
)
_NO_KEYRING = (
    "keyring file {path} is missing, and this member would run in plain text beyond loopback."
    " Restore the file, or give Config the current key as keys=. To run without a key, leave"
    " keyring_file out"
)
_UNKNOWN_KEYS = (
    "cannot read {path}: {why}. This member has no gossip key, and only that file tells whether it"
    " has lost one. Let this user read the file"
)


class Files(NamedTuple):
    """The paths of one member. Without a `record`, nothing is compared.

    Attributes:
        of_pool: what a copy or a move sets aside, besides the snapshot and the event log.
        of_member: what only a copy sets aside. A moved member keeps its tags, and must not run an
            event twice.
    """

    record: Path | None = None
    snapshot: Path | None = None
    event_log: Path | None = None
    keyring: Path | None = None
    of_pool: tuple[Path, ...] = ()
    of_member: tuple[Path, ...] = ()


class Directory:
    """The files of one cluster. An agent sets the attributes before the start.

    Attributes:
        files: after `open`, it lacks the files that must not be loaded.
        node_id: see `Owner`.
        datacenter: see `Owner`.
        seeds: the configured seeds. With None, those of the first join count.
        on_opened: loads what may change the member's first tags, once foreign files are set aside.
        on_claimed: loads `Files.of_pool`, before anything is sent or received.
        has_run_before: `open` has found the record or the event log of an earlier start.
        was_encrypted: the record says that the last start had a key.
        needs_keyring: a keyring's path means that the member is to encrypt. An agent always has
            such a path, and `agent.config.exposure` decides for it.
        noted_removals: the last argument of `note_keys`.
    """

    def __init__(self, cluster: PoolInsight, retained_events: RetainedEvents, files: Files) -> None:
        self.files = files
        self.node_id = ""
        self.datacenter = ""
        self.seeds: Sequence[str] | None = None
        self.on_opened: Callable[[], Awaitable[None]] | None = None
        self.on_claimed: Callable[[], Awaitable[None]] | None = None
        self.has_run_before = False
        self.was_encrypted = False
        self.needs_keyring = True
        self.noted_removals: tuple[int, ...] = ()
        self._has_candidate = False
        self._keys: tuple[str, ...] = ()  # the fingerprints of the keys in use
        self._configured: tuple[str, ...] = ()  # those of this start, which the record may lack
        self._cluster = cluster
        self._retained_events = retained_events
        self._owner = Owner(cluster.config.name)
        self._stored: list[Owner] = []
        self._change = Change()
        self._previous: Owner | None = None  # the old record, until the seeds are compared with it
        self._may_save = False  # only while nothing remains to be set aside
        self._old_peers: dict[str, Address] = {}
        self._copied_at = 0  # the Lamport time of the original's last event
        self._had_retained = False  # at the start
        self._file = RecordFile(None, Owner, list)
        self._tasks = Tasks(log)

    @property
    def former_names(self) -> tuple[str, ...]:
        """The names that this member had before, unless another member has taken them."""
        return self._owner.former_names

    @property
    def is_copy(self) -> bool:
        """Whether this start has found the files of another member."""
        return self._change.is_copied

    @property
    def has_changed_id(self) -> bool:
        """See `Owner`."""
        return self._owner.has_changed_id

    @property
    def late_tags(self) -> tuple[str, ...]:
        """See `Owner`."""
        return self._owner.late_tags

    @property
    def servers(self) -> tuple[str, ...]:
        """See `Owner`."""
        return self._owner.servers

    @property
    def held_keys(self) -> tuple[str, ...]:
        """The fingerprints of all keys that this member has had in this pool, oldest first."""
        return self._owner.keys

    @property
    def retired_keys(self) -> tuple[str, ...]:
        """See `Owner.retired`."""
        return self._owner.retired

    @property
    def is_configured_key_retired(self) -> bool:
        """Whether this member has had the configured key, and no longer has it."""
        former = {*self.held_keys, *self.retired_keys}.difference(self._keys)
        return not former.isdisjoint(self._configured[:1])

    # Starting and closing

    async def open(self, stored_keys: Sequence[bytes]) -> Change:
        """Compare this start with the record, and rename the files that are not ours.

        Raises:
            ConfigError: a running node uses those files, or the member may have lost its keys.
        """
        traces = filter(None, (self.files.record, self.files.event_log))
        self.has_run_before = any(map(may_exist, traces))
        self._file = RecordFile(self.files.record, Owner, self._stored.copy)
        await self._file.load(self._stored.append)
        config = self._cluster.config
        start = Owner(
            config.name,
            self.node_id,
            self.datacenter,
            config.label,
            keys=tuple(map(fingerprint, stored_keys)),
            configured=tuple(map(fingerprint, config.keys)),
            verifies=bool(config.verify_incoming),
            seeds=_fingerprints(self.seeds or ()),
        )
        record = start  # the files of an earlier release are taken as they are
        is_plain = not (start.keys or start.configured) and start.verifies
        if self._stored:
            record = self._previous = self._stored[-1]
            if self.files.keyring and is_plain and record.insists_on_keys:
                raise ConfigError(_LOST_KEYRING.format(path=self.files.keyring))
            self._change = compare(record, start)
            self.was_encrypted = bool(record.keys)
        elif self.files.record and may_exist(self.files.record):
            error = self._file.error
            if self.files.keyring and is_plain and error and error.errno:  # not a newer format
                raise ConfigError(_UNKNOWN_KEYS.format(path=self.files.record, why=error.strerror))
            text = "the record is unreadable, so a copy or move goes unnoticed path=%s"
            log.warning(text, Value(self.files.record))
        if self.files.keyring and is_plain and self.needs_keyring and not _is_local(config.bind):
            raise ConfigError(_NO_KEYRING.format(path=self.files.keyring))
        self._owner = successor(record, start, self._change)
        uses_stored_keys = bool(start.keys) and not self._change.replaces_keyring
        self._keys = start.keys if uses_stored_keys else start.configured
        self._has_candidate = uses_stored_keys and has_candidate(self._previous, start)
        self._configured = start.configured
        if self._change.is_renamed:
            log.info("this member was renamed former=%s", Value(record.name))
        if self._change.is_copied or self._change.move:
            await self._read_old_snapshot(dials=not has_new_seeds(record, start.seeds))
            await self._set_files_aside(record.name)
        if self.on_opened is not None:
            await self.on_opened()
        return self._change

    async def _read_old_snapshot(self, *, dials: bool) -> None:
        if self.files.snapshot is None:
            return
        rejoins = self._cluster.config.rejoin_after_leave
        peers, event_time = await asyncio.to_thread(
            read_snapshot, self.files.snapshot, rejoin_after_leave=rejoins
        )
        if dials:
            self._old_peers = peers
        if not self._change.move:
            self._copied_at = event_time
            if self.files.event_log is not None:
                logged = await asyncio.to_thread(read_logged_time, self.files.event_log)
                self._copied_at = max(event_time, logged)

    async def _set_files_aside(self, original: str) -> None:
        reasons = [f'it is a copy of "{original}"'] if self._change.is_copied else []
        reason = Value(", and ".join(filter(None, (*reasons, self._change.move))))
        try:
            renamed = await asyncio.to_thread(_rename_foreign, self.files, self._change)
        except OSError as error:
            text = "cannot set files aside, so this member runs without them reason=%s error=%s"
            log.warning(text, reason, Value(error))
            keyring = None if self._change.replaces_keyring else self.files.keyring
            self.files = Files(keyring=keyring)
        else:
            text = (
                "this member starts as a newcomer, and runs no event that waited for it"
                " reason=%s set_aside=%s"
            )
            log.warning(text, reason, Value(",".join(map(str, renamed))))

    async def claim(self) -> None:
        """Replace the record. The retained events must be open, and the handlers must not be yet."""
        self._had_retained = bool(self._retained_events.table.digest)
        self._may_save = True
        if self._change.move:
            self._previous = None
            self._may_save = await self._retained_events.set_aside(self._change.move)
        self._update(self._owner)
        if any(self._change):  # a first start does not wait for the disk
            await self._file.written()
        if self.on_claimed is not None and self.files.of_pool:
            await self.on_claimed()

    def start(self, node: Node, joiner: Joiner) -> None:
        """Prepare a node that has had no input yet."""
        if self._owner.in_quarantine:
            node.membership.quarantine.begin(node.local_time)
            self._tasks.spawn(self._note_end_of_quarantine())
        if self._copied_at and node.state.witness(
            node.event_clock, self._copied_at, is_trusted=True
        ):
            # A newcomer skips what its first peer has seen, but that may be a rebuilt, empty seed.
            node.user_events.ordering.copied_at = self._copied_at
        if self._old_peers:
            self._tasks.spawn(dial_peers(self._cluster, joiner, self._old_peers))
        self._resume_keys(node)
        joiner.on_seeds = self.note_seeds
        if self.seeds is not None:
            self.note_seeds(self.seeds)

    def _resume_keys(self, node: Node) -> None:
        owner = self._owner
        uncounted = (
            key for key in owner.retired if key not in owner.removals
        )  # from before 0.10.0
        self.noted_removals = tuple(int(key, 16) for key in (*uncounted, *owner.removals))
        node.key_changes.removals = self.noted_removals
        node.key_returns.has_candidate = self._has_candidate

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        await run_steps(self._tasks.cancel, self._file.close)

    # While the member runs

    async def _note_end_of_quarantine(self) -> None:
        await asyncio.sleep(DURATION)
        self._update(self._owner._replace(in_quarantine=False))

    def note_keys(self, keys: Iterable[bytes], removals: tuple[int, ...]) -> None:
        """Follow a rotation, so that a later start with only the new key is no move."""
        before = self._keys
        self._keys = tuple(map(fingerprint, keys))
        self.noted_removals = removals
        installed = set(self._keys).difference(before)
        counted = tuple(f"{ident:016x}" for ident in removals)
        # A peer's removal of a key that we never had says nothing about a server's other pool.
        removed = tuple(key for key in counted if key in self._owner.keys and key not in self._keys)
        retired = tuple(key for key in self._owner.retired if key not in installed)
        self._update(
            self._owner._replace(
                keys=remembered(self._owner.keys, self._keys),
                retired=remembered(retired, removed),
                removals=counted,
            )
        )

    def note_admission(self) -> None:
        """Note that the pool lists this member with its node ID, so that a later rename is no copy."""
        self._update(self._owner._replace(has_changed_id=False))

    def note_servers(self, names: Iterable[str]) -> None:
        """Replace `servers`."""
        self._update(self._owner._replace(servers=remembered((), tuple(names))))

    def note_late_tags(self, keys: Iterable[str]) -> None:
        """Add to `late_tags`."""
        self._update(self._owner._replace(late_tags=remembered(self.late_tags, tuple(keys))))

    @property
    def former_homes(self) -> list[Home]:
        """Where the `former_names` last ran, as far as that is known. The newest is last."""
        return [home for home in self._owner.homes if home.name in self.former_names]

    def note_home(self) -> None:
        """Note the address of this start."""
        home = Home(self._owner.name, self.node_id, *self._cluster.local_address)
        self._update(self._owner._replace(homes=(*self.former_homes, home)[-MAX_HOMES:]))

    def note_join(self, name: str) -> None:
        """Note a member that has joined. If it has a former name of ours, that is a peer now."""
        if name in self.former_names:
            others = tuple(one for one in self.former_names if one != name)
            self._update(self._owner._replace(former_names=others))

    def note_seeds(self, seeds: Sequence[str]) -> None:
        """Note the seeds of a join. Only the first ones of a start can mean a move."""
        if self.files.event_log is None:
            return
        previous, self._previous = self._previous, None
        given = _fingerprints(seeds)
        known = self._owner.seeds
        node = self._cluster.node
        if node.key_returns.has_candidate and has_new_seeds(self._owner, given):
            node.note_new_seeds(node.driver_time(node.local_time))
            return  # they may lead to another pool, so the next start must find them new too
        if previous is not None and not self._cluster.node.has_joined:
            host, port = self._cluster.local_address
            own = _fingerprints((host, join_host_port(host, port)))
            if is_redirected(previous, given, own):
                known = ()
                if self._had_retained:
                    self._may_save = False
                    self._tasks.spawn(self._set_retained_aside())  # it runs before a seed answers
        self._update(self._owner._replace(seeds=remembered(known, given)))

    async def _set_retained_aside(self) -> None:
        reason = "it has no gossip key, and all of its join addresses are new"
        self._may_save = await self._retained_events.set_aside(reason, with_runs=False)
        self._update(self._owner)

    def _update(self, owner: Owner) -> None:
        self._owner = owner
        if self._may_save and self.files.record and self._stored != [owner]:
            self._stored[:] = [owner]
            self._file.rewrite()


def _is_local(bind: str) -> bool:
    return ip_address(normal_ip(bind)).is_loopback


def _fingerprints(seeds: Iterable[str]) -> tuple[str, ...]:
    return tuple(fingerprint(seed.encode("utf-8", "backslashreplace")) for seed in seeds)


# These functions block


def _rename_foreign(files: Files, change: Change) -> list[Path]:
    """Rename the files of another member or pool, and return their new paths."""
    paths = [files.snapshot, files.event_log, *files.of_pool]
    if change.is_copied:
        paths += files.of_member
    if change.replaces_keyring:
        paths.append(files.keyring)  # last, because a clone is recognized by it
    found = [path for path in paths if path and (is_file(path) or is_folder(path))]
    with ExitStack() as locks:
        for what, path in (("snapshot", files.snapshot), ("event log", files.event_log)):
            if path in found:
                _lock(LockedFile(path, what, max_size=1), locks)
        return [_rename(path) for path in found]


def _lock(file: LockedFile, locks: ExitStack) -> None:
    """Raise `InUseError` instead of taking a running node's file away."""
    locks.callback(file.close)
    try:
        file.open()
    except ConfigError as error:
        if isinstance(error, InUseError):
            raise


def _rename(path: Path) -> Path:
    names = (path.with_name(f"{path.name}.aside-{number}") for number in count(1))
    aside = path.rename(next(name for name in names if not exists(name, follow_symlinks=False)))
    sync_folder(path.parent)
    return aside
