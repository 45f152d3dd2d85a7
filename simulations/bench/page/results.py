"""The stored samples of the page, and the conditions under which they were measured."""

import json
import math
import os
import platform
import re
import subprocess
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from gossip import __version__
from simulations.peers import find_peer

__all__ = ["LOOP", "PartSamples", "Results", "conditions"]

LOOP = "asyncio"
"""The event loop after a plain ``pip install``."""
_MAY_DIFFER = ("release", "python")
"""The conditions in which any part may differ from the page. Its rows then name their own."""
PartSamples = dict[str, dict[str, list[float | None]]]
"""Samples by ``figure.quantity`` and system. None is a timeout."""


@dataclass
class Results:
    """The content of ``docs/performance.json``. A part has `conditions`, unless it has its own."""

    conditions: dict[str, Any]
    parts: dict[str, dict[str, Any]] = field(default_factory=dict)

    @classmethod
    def read(cls, path: Path) -> Results:
        """Read the file that `save` wrote."""
        return cls(**json.loads(path.read_text("utf-8")))

    def save(self, path: Path) -> None:
        """Write the file, with each list of samples on one line."""
        text = json.dumps(vars(self), indent=1)
        text = re.sub(r"\[\n[^]]*]", lambda found: json.dumps(json.loads(found[0])), text)
        path.write_text(text + "\n", "utf-8")

    def add(self, part: str, samples: PartSamples, seconds: float) -> None:
        """Keep the samples of a part that has just ended, with five significant digits."""
        self.parts[part] = {
            "date": f"{datetime.now(UTC):%Y-%m-%d}",
            "seconds": round(seconds),
            "samples": {
                key: {
                    system: [value and float(f"{value:.5g}") for value in values]
                    for system, values in systems.items()
                }
                for key, systems in samples.items()
            },
        }

    def move_to(self, current: dict[str, Any]) -> None:
        """Make `current` the conditions of the page. The stored parts keep theirs.

        Raises:
            OSError: the machine, a peer or the method differs. The rows of one table could then not
                be compared.
        """
        changed = dict(self.conditions.items() - current.items())
        if refused := {key: value for key, value in changed.items() if key not in _MAY_DIFFER}:
            raise OSError(f"the other parts were measured with {refused}: measure all parts")
        if changed:
            for part in self.parts.values():
                part.setdefault("conditions", self.conditions)
        self.conditions = current

    def own_conditions(self, part: str) -> dict[str, Any]:
        """Return the conditions of a part if they differ from those of the page, or else nothing."""
        own: dict[str, Any] = self.parts[part].get("conditions", {})
        return {} if own.items() <= self.conditions.items() else own

    def samples(self, part: str, key: str, system: str) -> list[float]:
        """Return the samples, with infinity for a timeout. Empty if there are none."""
        values = self.parts.get(part, {}).get("samples", {}).get(key, {}).get(system, [])
        return [math.inf if value is None else value for value in values]


def conditions(*, quick: bool, with_peers: bool = True) -> dict[str, Any]:
    """Describe this release, this machine and, unless no part needs them, the peers.

    Raises:
        OSError: a peer is missing, or this is not Linux.
    """
    peers = {"serf": "version", "consul": "version", "etcd": "--version"} if with_peers else {}
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return {
        "release": __version__,
        "python": f"{platform.python_implementation()} {platform.python_version()}",
        "loop": LOOP,
        "cpu": model[1] if model else platform.machine(),
        "cores": len(os.sched_getaffinity(0)),
        **{peer: _version(peer, argument) for peer, argument in peers.items()},
        "quick": quick,
    }


def _version(peer: str, argument: str) -> str:
    """Prefer the version of Debian's package, because its Serf 0.9.4 calls itself 0.8.2."""
    program = find_peer(peer)
    packaged = ["dpkg-query", "--show", "--showformat=${Version}", peer]
    commands = [packaged] if Path(program).parent == Path("/usr/bin") else []
    for command in (*commands, [program, argument]):
        try:
            output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
        except FileNotFoundError:
            continue
        if version := re.search(r"\d+\.\d+\.\d+", output):
            return version[0]
    raise OSError(f"`{program} {argument}` prints no version")
