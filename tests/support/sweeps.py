"""Small plans, made-up runs and the files of sweeps."""

import csv
import json
lazy from pathlib import Path

from simulations.sweep.grid import Grid
from simulations.sweep.results import Results
from simulations.sweep.source import Source
from simulations.sweep.values import parse_vary

__all__ = ["PLAN", "grid_of", "results_of", "rows_in", "write_plan"]

PLAN = {
    "name": "small",
    "nodes": 3,
    "seconds": 4,
    "settings": {"probe_interval": 0.2, "probe_timeout": 0.1, "restart_grace": 0.5},
    "steps": [
        {"at": 0.5, "do": "loss", "label": "lossy", "rate": 0.01, "allow_no_packets": True},
        {"at": 1, "do": "fire", "label": "v1.2 = new", "nodes": "first:1"},
        {"at": 1, "do": "kill", "label": "crash", "nodes": "last:1"},
    ],
}


def write_plan(folder: Path, **changes: object) -> str:
    (path := folder / "plan.json").write_text(json.dumps(PLAN | changes))
    return str(path)


def grid_of(folder: Path, *vary: str, on=("virtual",), seeds=1, **changes: object) -> Grid:
    source = Source.find(write_plan(folder, **changes))
    return Grid(source, parse_vary(vary), on, range(1, seeds + 1))


def results_of(folder: Path, outcome_of, *vary: str, **options: object) -> Results:
    return Results(grid_of(folder, *vary, **options), outcome_of)


def rows_in(path: Path) -> list[dict[str, str]]:
    with path.open(newline="", encoding="utf-8") as file:
        return list(csv.DictReader(file))
