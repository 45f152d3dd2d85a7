"""A plan as its file has it, into which ``--vary`` and ``--set`` put their values."""

import json
import shlex
import tomllib
from dataclasses import dataclass
from typing import Any
lazy from collections.abc import Mapping
lazy from pathlib import Path

from gossip.system.paths import is_file
from gossip.system.texts import decode_text
from simulations.plans.plan import Plan, PlanError
from simulations.sweep.edits import edited, place_of
from simulations.sweep.spellings import meant
from simulations.sweep.task import VIRTUAL
from simulations.sweep.values import set_option, where_of
lazy from simulations.sweep.task import Task

__all__ = ["Source"]


@dataclass(frozen=True)
class Source:
    """A valid plan, with its file."""

    name: str
    """The file or the included plan, as the user named it."""
    plan: Plan
    path: Path
    content: bytes
    table: dict[str, Any]
    """The content, decoded."""

    @classmethod
    def find(cls, name: str) -> Source:
        """Read a plan's file, or an included plan. Raises PlanError."""
        path = Plan.locate(name)
        plan = Plan.load(path)
        if not is_file(path):  # such as a pipe, which is empty by now
            raise PlanError(f"{name} is not a regular file")
        content = path.read_bytes()
        decode = json.loads if path.suffix.lower() == ".json" else tomllib.loads
        return cls(name, plan, path, content, decode(decode_text(content)))

    @property
    def title(self) -> str:
        """The plan's name, or else that of its file."""
        return self.plan.name if "name" in self.table else self.path.name

    @property
    def argument(self) -> str:
        """The plan as a word of a command."""
        return f"--plan={self.name}" if self.name.startswith("-") else self.name

    def with_values(self, typed: Mapping[str, Any]) -> Plan:
        """Return the plan that a sweep would run with these values. Raises PlanError."""
        values = {}
        for key, value in typed.items():
            [values[key]] = meant(key, place_of(key, self.table), [value], "--set")
        try:
            return Plan.parse(edited(self.table, values), self.path.absolute().parent)
        except PlanError as error:
            raise type(error)(f"with {where_of(values)}: {error}") from None

    def command_for(self, task: Task) -> str:
        """Return the command that repeats one run of a sweep, with a report of its own."""
        engine = "run" if task.combination.on == VIRTUAL else "cluster"
        words = ["gossip", "simulate", engine, self.argument]
        for key, value in task.combination.values.items():
            words += ["--set", set_option(key, value)]
        return shlex.join([*words, "--seed", str(task.seed)])
