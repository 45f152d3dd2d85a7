"""Write a plan as TOML."""

from __future__ import annotations

import json
import os
import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from simulations.plans.plan import Plan

__all__ = ["save_plan"]


def save_plan(plan: Plan, path: Path) -> None:
    """Write a file that loads as the same plan, and whose commands run in the same folder."""
    data = plan.to_dict()
    if plan.has_commands:
        data["folder"] = os.path.relpath(plan.folder.resolve(), path.parent.resolve())
    tables = [(key, table) for key in ("programs", "steps") for table in data.pop(key, ())]
    workload = data.pop("workload", None)
    lines = _pairs(data)
    if workload:
        lines += ["", "[workload]", *_pairs(workload)]
    for key, table in tables:
        lines += ["", f"[[{key}]]", *_pairs(table)]
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("\n".join(lines) + "\n", encoding="utf-8", errors="replace")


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
