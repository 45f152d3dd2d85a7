"""The two formats: Consul's JSON and Prometheus's text, version 0.0.4."""

import math
import re
import time
from typing import Any
lazy from collections.abc import Iterator

lazy from agent.monitoring.metrics.series import Key, Labels, Series
lazy from gossip.swim.meter import Sample

__all__ = ["JsonReport", "TextReport"]

QUANTILES = (0.5, 0.9, 0.99)

_NOT_IN_NAME = re.compile(r"[^a-zA-Z0-9_:]|^[0-9]")
_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


class TextReport:
    """Builds the text. Series whose names become equal are added up, as duplicates are invalid."""

    def __init__(self) -> None:
        self._families: dict[tuple[str, str], dict[str, float]] = {}

    def add(self, key: Key, series: Series, latest: Sample) -> None:
        """Add a series under `key`. The quantiles of a summary are those of `latest`."""
        name = _NOT_IN_NAME.sub("_", key[0])
        lines = self._families.setdefault((name, series.kind), {})
        if series.kind != "summary":
            line = name + _label_text(key[1])
            lines[line] = lines.get(line, 0) + series.value
            return
        values = sorted(latest.recent) or [math.nan]
        for rank in QUANTILES:
            lines[f'{name}{{quantile="{rank}"}}'] = values[math.ceil(rank * len(values)) - 1]
        lines[f"{name}_sum"] = series.value
        lines[f"{name}_count"] = sum(part.count for part in series.parts)

    def lines(self) -> Iterator[str]:
        """Yield the lines, sorted by metric."""
        for (name, kind), lines in sorted(self._families.items()):
            yield f"# TYPE {name} {kind}\n"
            for line, value in lines.items():
                yield f"{line} NaN\n" if math.isnan(value) else f"{line} {value:.15g}\n"


def _label_text(labels: Labels) -> str:
    text = ",".join(f'{name}="{value.translate(_ESCAPES)}"' for name, value in labels)
    return f"{{{text}}}".encode(errors="replace").decode() if text else ""


class JsonReport:
    """Builds the JSON of an interval that began at a wall time and lasted `seconds`."""

    def __init__(self, began_at: float, seconds: float) -> None:
        self._timestamp = time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC", time.gmtime(began_at))
        self._seconds = seconds
        self._rows: dict[str, dict[Key, dict[str, Any]]] = {
            kind: {} for kind in ("gauge", "counter", "summary")
        }

    def add(self, key: Key, series: Series, added: Sample) -> None:
        """Add a series under `key`, with the values that it gained in the interval."""
        fields = {"Value": series.value} if series.kind == "gauge" else self._statistics(added)
        rows = self._rows[series.kind]
        same = rows.get(key)
        if same and series.kind == "gauge":  # hidden members share one gauge
            same["Value"] += series.value
        elif same and same["Count"]:  # hidden accusers share one counter
            for name in ("Count", "Rate", "Sum"):
                same[name] += fields[name]
        else:
            rows[key] = {"Name": key[0], **fields, "Labels": dict(key[1])}

    def _statistics(self, added: Sample) -> dict[str, float]:
        mean = added.total / max(added.count, 1)
        variance = (added.squares - added.total * mean) / max(added.count - 1, 1)
        return {
            "Count": added.count,
            "Rate": added.total / self._seconds,
            "Sum": added.total,
            "Min": min(added.recent, default=0),
            "Max": max(added.recent, default=0),
            "Mean": mean,
            "Stddev": math.sqrt(variance) if added.count > 1 and variance > 0 else 0,
        }

    def data(self) -> dict[str, Any]:
        """Return the document, with each list sorted by name."""
        lists = {kind: [rows[key] for key in sorted(rows)] for kind, rows in self._rows.items()}
        return {
            "Timestamp": self._timestamp,
            "Gauges": lists["gauge"],
            "Points": [],
            "Counters": lists["counter"],
            "Samples": lists["summary"],
        }
