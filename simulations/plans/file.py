"""Write a plan as TOML."""

import json
import os
import re
from typing import Any
lazy from collections.abc import Mapping
lazy from pathlib import Path

lazy from simulations.plans.plan import Plan

__all__ = ["moved_text", "save_plan"]


def save_plan(plan: Plan, path: Path) -> None:
    """Write a file that loads as the same plan, and whose commands run in the same folder."""
    text = _toml(plan.to_dict() | _paths(plan, path))
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8", errors="replace")


def moved_text(plan: Plan, table: Mapping[str, Any], path: Path) -> str:
    """Return the `table` from which a plan was parsed as a file, with paths that are right at `path`."""
    data = {**table, **_paths(plan, path)}
    return json.dumps(data, indent=2) + "\n" if path.suffix == ".json" else _toml(data)


def _paths(plan: Plan, path: Path) -> dict[str, str]:
    """Return the keys that depend on where a plan's file is."""
    data = {}
    if plan.agent_config:
        data["agent_config"] = os.path.relpath(plan.agent_config, path.parent.resolve())
    if plan.uses_folder:
        data["folder"] = os.path.relpath(plan.folder.resolve(), path.parent.resolve())
    return data


def _toml(data: dict[str, Any]) -> str:
    tables = [(key, table) for key in ("programs", "steps") for table in data.pop(key, ())]
    workload = data.pop("workload", None)
    lines = _pairs(data)
    if workload:
        lines += ["", "[workload]", *_pairs(workload)]
    for key, table in tables:
        lines += ["", f"[[{key}]]", *_pairs(table)]
    return "\n".join(lines) + "\n"


def _pairs(table: Mapping[str, object]) -> list[str]:
    return [
        f"{key if re.fullmatch('[A-Za-z0-9_-]+', key) else _value(key)} = {_value(value)}"
        for key, value in table.items()
        if value is not None
    ]


def _value(value: object) -> str:
    if isinstance(value, dict):
        return f"{{ {', '.join(_pairs(value))} }}"
    if isinstance(value, float):
        return repr(value)  # JSON has no inf
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
