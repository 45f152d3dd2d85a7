"""Run a comparison with Consul as a command."""

from __future__ import annotations

import asyncio
import json
import sys
from typing import TYPE_CHECKING, Any

from simulations.bench.library_member import new_loop
from simulations.peers import find_peer

if TYPE_CHECKING:
    from argparse import Namespace
    from collections.abc import Callable, Coroutine

    from simulations.bench.report import Report

__all__ = ["run_comparison"]


def run_comparison(
    compare: Callable[[Namespace], Coroutine[Any, Any, Report]], options: Namespace
) -> int:
    """Print the report or the error, and return the exit status."""
    try:
        if "consul" in options.systems:
            find_peer("consul")
        with asyncio.Runner(loop_factory=lambda: new_loop("auto")) as runner:
            report = runner.run(compare(options))
    except KeyboardInterrupt:
        print("\ninterrupted; all agents ended", file=sys.stderr)
        return 130
    except (OSError, RuntimeError) as error:
        print(f"\nerror: {error}", *getattr(error, "__notes__", ()), sep="\n", file=sys.stderr)
        return 1
    print(file=sys.stderr)
    print(json.dumps(report.as_json(), indent=2) if options.format == "json" else report.as_table())
    return 0
