"""The benchmark commands behind the page, and how to run them."""

import contextlib
import json
import subprocess
import tempfile
import time
from dataclasses import dataclass

from simulations.local.python import python_module
lazy from simulations.bench.page.results import PartSamples

__all__ = ["ALIASES", "PARTS", "Part"]

WITHIN = 400.0
"""Seconds after which a part counts as hung. The longest takes at most two thirds of that, unless
it sets `Part.patience`."""


@dataclass(frozen=True)
class Part:
    """One run of a benchmark. The labels of the tables name the sizes in its command.

    Attributes:
        command: a module of `simulations.bench`, and its arguments.
        systems: what it measures.
        quick: further arguments for a trial run. They shorten it, and change no size.
        together: run all systems at once, each in its own network. Only for pools that mostly wait,
            or that run in virtual time.
        separate: it may be measured on another machine. Its table then names its own conditions.
        patience: multiplies `WITHIN`.
    """

    command: str
    systems: str
    quick: str = ""
    together: bool = False
    separate: bool = False
    patience: float = 1

    def measure(self, *, quick: bool) -> PartSamples:
        """Run the command, and return its samples. Its progress goes to standard error.

        Raises:
            RuntimeError: the command failed or hung.
            OSError: it could not be started.
            ValueError: its output is not JSON.
        """
        module, *arguments = f"{self.command} {self.quick if quick else ''} -format json".split()
        command = [*python_module(f"simulations.bench.{module}"), *arguments, "-systems"]
        samples: PartSamples = {}
        within = self.patience * WITHIN
        deadline = time.monotonic() + within
        with contextlib.ExitStack() as stack:
            runs = []
            for systems in self.systems.split(",") if self.together else [self.systems]:
                output = stack.enter_context(tempfile.TemporaryFile())
                child = stack.enter_context(subprocess.Popen([*command, systems], stdout=output))
                stack.callback(child.terminate)
                runs.append((child, output))
            for child, output in runs:
                try:
                    status = child.wait(deadline - time.monotonic())
                except subprocess.TimeoutExpired:
                    raise RuntimeError(f"`{self.command}` took over {within:g} s") from None
                if status:
                    raise RuntimeError(f"`{self.command}` ended with status {status}")
                output.seek(0)
                for row in json.load(output)["figures"]:
                    key = f"{row['figure']}.{row['quantity']}"
                    samples.setdefault(key, {}).update(row["samples"])
        return samples


_ALL = "node,agent,serf,consul"
_GOSSIP = "node,agent,serf"
_API = "agent,consul"
PARTS = {
    "start": Part("events -figures start -n 3 -rounds 4", _ALL, "-rounds 1"),
    "idle": Part("events -figures idle -seconds 30", _ALL, "-seconds 5", together=True),
    "aged": Part(
        "events -figures aged -n 5 -seconds 60 -event-format consul",
        _API,
        "-seconds 5",
        together=True,
        separate=True,
    ),
    "spread": Part("events -figures spread -seconds 12", _GOSSIP, "-seconds 4"),
    "receipts": Part("events -figures receipts -seconds 6", "agent,serf", "-seconds 2"),
    "lone": Part(
        "events -figures lone -seconds 10 -trials 3",
        _GOSSIP,
        "-seconds 4 -trials 1",
        together=True,
    ),
    "loss": Part("events -figures loss10,loss -seconds 8", _GOSSIP, "-seconds 2"),
    "burst": Part("peers -figures burst -rpc -trials 2", _GOSSIP, "-trials 1"),
    "return": Part("events -figures return -missed 2000", "agent,serf"),
    # These two times vary by a second with the wait for the first ping, so they need many samples.
    "detect": Part(
        "peers -figures detect -rpc -n 20 -trials 7 -rounds 5",
        _GOSSIP,
        "-trials 3 -rounds 1",
        together=True,
        patience=2,
    ),
    "power": Part(
        "peers -figures power -n 20 -trials 5 -rounds 4",
        "agent,serf",
        "-trials 1 -rounds 1",
        together=True,
        patience=2,
    ),
    "blackout": Part(
        "peers -figures blackout -n 30 -seconds 15", "agent,serf", together=True, separate=True
    ),
    "cut": Part("peers -figures cut -n 9 -trials 6", "agent,serf", "-trials 1", together=True),
    "stalled": Part(
        "peers -figures stalled -rpc -n 3 -trials 7",
        "agent,serf",
        "-trials 1",
        together=True,
        separate=True,
    ),
    "silence": Part("silence", "grace,lifeguard", "-share 0.1", together=True, separate=True),
    "http": Part(
        "http -cases members,health,fire,kv-get,kv-put,wake-health -rounds 3",
        _API,
        "-rounds 1",
    ),
    # On servers of its own, so that its many events do not weigh on the other requests.
    "https": Part("http -cases fire-https -nodes 4 -rounds 3 -seconds 0.5", _API, "-rounds 1"),
    "list": Part(
        "http -cases events,watch-events -nodes 4 -waiters 200", _API, "-rounds 1", separate=True
    ),
    "dns": Part("dns -cases server,client,server-many", _API, "-rounds 1"),
    "blocking": Part("blocking -cases kv,close", _API),
    "crowd": Part("crowd -n 1000 -figures join,pushpull,list,seed", _API),
    "exchange": Part("crowd -n 5000 -figures pushpull", _API),
    "rollout": Part("crowd -n 100,1000 -figures rollout", "agent", separate=True),
    "servers": Part(
        "servers -cases write-leader-1,write-leader-32,consistent-follower-32,kill-etcd,kill-leader"
        " -rounds 1 -seconds 2",
        _API,
        "-seconds 0.5",
    ),
    "plans": Part("plan_size", "simulator", "-seconds 2", separate=True, patience=3),
}
"""The parts by name, in the order they run."""
ALIASES = {"join": "crowd", "pause": "crowd", "fire": "http"}
"""Other names that ``-parts`` accepts, with the part that measures that figure."""
