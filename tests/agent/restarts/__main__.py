"""``python -m tests.agent.restarts [-cycles N] [-seed N]``: kill and restart a node many times.

The exit status is 1 if an event recorded in the snapshot is redelivered, a Lamport time is reused,
the snapshot is corrupt, or rejoining takes over 35 s. With ``-agent`` a whole agent is killed, and it
is 1 if a feed lacks an accepted event, repeats one or breaks a sender's order. With ``-handlers``
it is 1 if the events fired, the runs of the handlers and the receipts disagree under faults. With
``-rollouts`` it is 1 if a rollout is unsafe, or reports something other than what its handlers did.
With ``-power``, which needs root, it is 1 if a power cut costs more than the manual says.
With ``-readers`` it is 1 if a reader of events does not get what the log has, and is not told so.
"""

import argparse
import asyncio
import logging
import random
import sys
import tempfile
from collections import Counter
from functools import partial
from itertools import cycle, islice
from pathlib import Path
lazy from collections.abc import Callable

from simulations.local.power_disk import check_power_disks, private_mounts
from simulations.peers.find import PeerMissingError
from tests.agent.deployments.story import play
from tests.agent.restarts.cycles import run_cycles
from tests.agent.restarts.feed import kill_agent
from tests.agent.restarts.handlers import disturb_handlers
from tests.agent.restarts.history import FAULTS, met
from tests.agent.restarts.power import rules as power_rules
from tests.agent.restarts.power.rounds import cut_power
from tests.agent.restarts.readers.record import Got
from tests.agent.restarts.readers.rounds import disturb_readers
from tests.agent.restarts.rollouts import rules
from tests.agent.restarts.rollouts.record import ON_PROCESSES, Kind
from tests.agent.restarts.rollouts.rounds import disturb_rollouts
from tests.agent.restarts.rollouts.stories import story_of


def main() -> int:
    """Run the command; returns its exit status."""
    parser = _parser()
    options = parser.parse_args()
    if options.kind and not options.rollouts:
        parser.error("-kind needs -rollouts")
    if options.release and not (options.rollouts or options.readers):
        parser.error("-release needs -rollouts or -readers")
    possible = list(ON_PROCESSES if options.release else Kind)
    if not set(options.kind or ()) <= set(possible):
        parser.error(f"-release needs a -kind that runs on processes: {', '.join(possible)}")
    if options.power:
        try:
            check_power_disks()
            private_mounts()
        except OSError as error:
            parser.error(f"-power cannot run here: {error}")
    logging.disable(logging.WARNING)  # warnings about the killed member are expected
    with tempfile.TemporaryDirectory(prefix="gossip-restarts-") as folder:
        run = _mode(options, possible)
        try:
            wrong = run(options.cycles, Path(folder), options.seed)
        except PeerMissingError as error:
            parser.error(str(error))
    for line in wrong:
        print(f"WRONG  {line}")
    return 1 if wrong else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="tests.agent.restarts", description=__doc__)
    parser.add_argument("-cycles", type=int, default=100, metavar="N", help="faults (default 100)")
    parser.add_argument("-seed", type=int, metavar="N", help="seed for the faults")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("-agent", action="store_true", help="kill an agent, and check the feeds")
    mode.add_argument("-handlers", action="store_true", help="check handlers and receipts")
    mode.add_argument("-rollouts", action="store_true", help="check rollouts and their receipts")
    mode.add_argument("-power", action="store_true", help="cut the power of agents; needs root")
    mode.add_argument("-readers", action="store_true", help="check every kind of event reader")
    parser.add_argument(
        "-release", help="with -rollouts or -readers: test this commit, or the gossip at this path"
    )
    rollouts = parser.add_argument_group("with -rollouts")
    rollouts.add_argument(
        "-kind", action="append", type=Kind, choices=list(Kind), help="only such rounds; repeatable"
    )
    return parser


def _mode(
    options: argparse.Namespace, kinds: list[Kind]
) -> Callable[[int, Path, int | None], list[str]]:
    if options.rollouts:
        return partial(_rollouts, kinds=options.kind or kinds, release=options.release)
    if options.readers:
        return partial(_readers, release=options.release)
    if options.power:
        return _power
    if options.handlers:
        return _handlers
    return _kill_agent if options.agent else _kill_node


def _handlers(cycles: int, folder: Path, seed: int | None) -> list[str]:
    seed = random.randrange(1 << 32) if seed is None else seed
    progress = partial(print, file=sys.stderr)
    progress(f"seed {seed}")
    history, wrong = asyncio.run(disturb_handlers(cycles, folder, seed=seed, progress=progress))
    for kind in FAULTS:
        faults = [met(history, fault) for fault in history.faults if fault.kind == kind]
        print(f"{kind:27}{len(faults)}, of which {sum(faults)} met an event")
    print(f"events accepted            {len({answer.event for answer in history.answers})}")
    print(f"runs of handlers           {len(history.runs)}")
    print(f"counted as missed          {sum(run.missed for run in history.runs)}")
    members = (answer.receipts["Members"] for answer in history.answers)
    states = Counter(one["State"] for receipts in members for one in receipts.values())
    print(f"receipts                   {', '.join(f'{n} {s}' for s, n in states.most_common())}")
    return wrong


def _power(cycles: int, folder: Path, seed: int | None) -> list[str]:
    seed = random.randrange(1 << 32) if seed is None else seed
    progress = partial(print, file=sys.stderr)
    progress(f"seed {seed}")
    records = asyncio.run(cut_power(cycles, folder, seed=seed, progress=progress))
    verdicts = [
        (cut.title, wrong)
        for record in records
        for cut, wrong in zip(record.cuts, power_rules.judge(record), strict=True)
    ]
    failures = Counter(title for title, wrong in verdicts if wrong)
    for title, cuts in sorted(Counter(title for title, _ in verdicts).items()):
        print(f"{title:27}{cuts}, of which {failures[title]} failed")
    for name, number in sum(map(power_rules.costs, records), Counter[str]()).items():
        print(f"{name:27}{number}")
    return [f"{title}: {line}" for title, wrong in verdicts for line in wrong]


def _readers(cycles: int, folder: Path, seed: int | None, *, release: str | None) -> list[str]:
    seed = random.randrange(1 << 32) if seed is None else seed
    progress = partial(print, file=sys.stderr)
    progress(f"seed {seed}")
    record, wrong = asyncio.run(
        disturb_readers(cycles, folder, seed=seed, release=release, progress=progress)
    )
    print(f"events fired               {record.fired}")
    for kind in sorted({session.kind for session in record.sessions}):
        seen = [one for session in record.sessions if session.kind is kind for one in session.seen]
        events = sum(isinstance(one, Got) for one in seen)
        print(f"{kind:27}{events} events, {len(seen) - events} reports of a loss")
    return wrong


def _rollouts(
    cycles: int, folder: Path, seed: int | None, *, kinds: list[Kind], release: str | None
) -> list[str]:
    seed = random.randrange(1 << 32) if seed is None else seed
    print(f"seed {seed}", file=sys.stderr)
    rounds = Counter(islice(cycle(random.Random(seed).sample(kinds, len(kinds))), cycles))
    wrong: list[str] = []
    for kind in [kind for kind in rounds if kind not in ON_PROCESSES]:
        count = rounds.pop(kind)
        for number in range(count):
            wrong += (f"{kind}: {one}" for one in play(story_of(kind, seed + number)).violations)
        print(f"{kind:27}{count}, in virtual time")
    if rounds:
        wrong += _rollouts_on_processes(rounds.total(), folder, seed, list(rounds), release)
    return wrong


def _rollouts_on_processes(
    cycles: int, folder: Path, seed: int, kinds: list[Kind], release: str | None
) -> list[str]:
    progress = partial(print, file=sys.stderr)
    record, wrong = asyncio.run(
        disturb_rollouts(cycles, folder, seed=seed, kinds=kinds, release=release, progress=progress)
    )
    for kind in kinds:
        rounds = [rules.met(record, one) for one in record.rounds if one.kind is kind]
        print(f"{kind:27}{len(rounds)}, of which {sum(rounds)} met a rollout")
    print(f"commands                   {len(record.commands)}")
    print(f"clean stops                {len(record.stops)}")
    print(f"runs of handlers           {len(record.runs)}")
    return wrong


def _kill_agent(cycles: int, folder: Path, seed: int | None) -> list[str]:
    report = asyncio.run(kill_agent(cycles, folder, seed=seed))
    print(f"cycles                     {report.kills}")
    for sender, names in report.accepted.items():
        print(f"{'accepted by ' + sender:27}{len(names)}")
    print(f"read at the victim         {report.read}")
    return report.wrong


def _kill_node(cycles: int, folder: Path, seed: int | None) -> list[str]:
    report = asyncio.run(run_cycles(cycles, folder, seed=seed))
    print(f"cycles                     {report.cycles}")
    print(f"events delivered           {report.events}")
    print(f"redelivered (unwritten)    {report.again}")
    print(f"slowest rejoin             {report.worst_rejoin:.2f} s")
    return report.wrong


if __name__ == "__main__":
    sys.exit(main())
