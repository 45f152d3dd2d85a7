"""``python -m simulations.bench.crowd``: one real agent among thousands of played members.

Each system joins the same crowd in turn, in a private network. Progress goes to standard error and
results to standard output.
"""

import argparse
import asyncio
import contextlib
import os
import shlex
import sys
from dataclasses import replace
from functools import partial
lazy from collections.abc import Sequence

from simulations.bench.comparison import run_comparison
from simulations.bench.crowd.figures import FIGURES, measure
from simulations.bench.crowd.incidents import INCIDENTS, OUTAGE
from simulations.bench.crowd.members import FAILED_SHARE_MAX, MEMBERS_MAX, SEED
from simulations.bench.crowd.subject import SYSTEMS, Stage
from simulations.bench.installation import add_installation_options, installed
from simulations.bench.lab import to_stderr
from simulations.bench.options import chosen
from simulations.bench.participant import RELEASE
from simulations.bench.report import Report
from simulations.local.agent import LocalAgent
from simulations.local.namespace import isolate
lazy from simulations.bench.crowd.members import Crowd

EXAMPLES = """examples:
  python -m simulations.bench.crowd                              everything at 5,000, beside Consul
  python -m simulations.bench.crowd -failed 0.1                  a tenth of them failed an hour ago
  python -m simulations.bench.crowd -n 1000,10000 -systems serf,consul,agent
  python -m simulations.bench.crowd -figures join,list -systems release,agent
  python -m simulations.bench.crowd -figures rollout -n 100,1000 -systems agent
  python -m simulations.bench.crowd -figures outage,unhealthy -systems release,agent
  python -m simulations.bench.crowd -keep -churn -arguments=-ui  keep an agent running until Ctrl-C
  python -m simulations.bench.crowd -keep -- sh -c 'py-spy top -p $AGENT_PID'

The goals are set for 5,000 members. That of a pause needs the figure pushpull and the system consul.
The command of -keep runs inside the private network, with AGENT_PID, AGENT_LOG, CROWD_ADDR and
CONSUL_HTTP_ADDR (for Serf, SERF_RPC_ADDR) set. Its exit status becomes ours.
"""
CHURN_INTERVAL = 1.0


def _sizes(text: str) -> list[int]:
    with contextlib.suppress(ValueError):
        sizes = [int(size) for size in text.split(",")]
        if min(sizes) >= 10 and max(sizes) <= MEMBERS_MAX:
            return sizes
    raise argparse.ArgumentTypeError(f"{text!r} is not a list of sizes from 10 to {MEMBERS_MAX}")


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exit with status 2 on bad usage."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.crowd",
        description="Measure one real agent in a large pool that this process plays.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("-n", type=_sizes, default="5000", metavar="N,M", help="members (default %(default)s)")
    add("-failed", type=float, default=0.0, metavar="SHARE", help="failed before the agent joins")
    figures = f"any of %(default)s; only on request: {', '.join(INCIDENTS)}"
    add("-figures", default=",".join(FIGURES), metavar="A,B", help=figures)
    add("-systems", metavar="A,B", help=f"any of {', '.join(SYSTEMS)} (default consul,agent)")
    add_installation_options(parser)
    add("-arguments", type=shlex.split, default="", metavar="FLAGS", help="for our agent")
    add(
        "-consul-server", action="store_true", help="let Consul fill its catalog too, which is slow"
    )
    add("-rounds", type=int, default=1, help="repetitions of the whole run (default 1)")
    add("-format", choices=("text", "json"), default="text")
    add = parser.add_argument_group("instead of measuring").add_argument
    add("-keep", action="store_true", help="keep a crowd and an agent running, by default ours")
    add("-server", action="store_true", help="make that agent a server")
    add("-unjoined", action="store_true", help="leave the join to you")
    add("-churn", action="store_true", help="let a member join or fail every second")
    add("command", nargs="*", help="run this beside them, and end when it ends")
    options = parser.parse_args(arguments)
    options.figures = chosen(parser, "figures", options.figures, FIGURES | INCIDENTS)
    systems = options.systems or ("agent" if options.keep else "consul,agent")
    options.systems = chosen(parser, "systems", systems, SYSTEMS)
    if not 0 <= options.failed <= FAILED_SHARE_MAX:
        parser.error(f"-failed must be from 0 to {FAILED_SHARE_MAX}")
    if options.rounds < 1:
        parser.error("-rounds must be positive")
    if options.keep and (len(options.systems), len(options.n)) != (1, 1):
        parser.error("-keep takes one system and one size")
    if not options.keep and (
        options.server or options.unjoined or options.churn or options.command
    ):
        parser.error("-server, -unjoined, -churn and a command need -keep")
    return options


def _stage(options: argparse.Namespace, size: int, release: Sequence[str]) -> Stage:
    failed = round(size * options.failed)
    return Stage(size - failed, release, options.arguments, failed)


async def compare(options: argparse.Namespace) -> Report:
    """Measure the selected figures at each size, on each system."""
    groups = {
        f"{name} at {size}": replace(group, name=f"{name} at {size}")
        for size in options.n
        for name, group in (FIGURES | INCIDENTS).items()
    }
    about = {"members": options.n, "rounds": options.rounds, "loop": options.loop}
    about |= {"failed": options.failed} if options.failed else {}
    report = Report(options.systems, about, groups)
    with installed(options) as release:
        for size in options.n:
            stage = _stage(options, size, release)
            for system in options.systems * options.rounds:
                say = partial(_say, f"{size} members: {system}")
                names = set(options.figures)
                if system == "consul" and not options.consul_server:
                    names.discard("server")
                async for name, samples in measure(stage, system, names, say):
                    report.add(f"{name} at {size}", system, samples)
            _add_shares(report, size)
            _add_relative_pauses(report, size)
    return report


def _say(where: str, what: str) -> None:
    to_stderr(f"{where}: {what}")


def _add_shares(report: Report, size: int) -> None:
    """Express each pause in a unit that scales with the machine: Consul's CPU for a push/pull."""
    if unit := report.value(f"pushpull at {size}", "cpu", "consul"):
        for group in (f"{name} at {size}" for name in FIGURES):
            for system in report.systems:
                if (pause := report.value(group, "pause", system)) is not None:
                    report.add(group, system, {"share": [pause / unit]})


def _add_relative_pauses(report: Report, size: int) -> None:
    """Compare our pause in each incident with that of the release in an outage."""
    if unit := report.value(f"{OUTAGE} at {size}", "pause", RELEASE):
        for group in (f"{name} at {size}" for name in INCIDENTS):
            if (pause := report.value(group, "pause", "agent")) is not None:
                report.add(group, "agent", {"relative": [pause / unit]})


async def keep(options: argparse.Namespace) -> int:
    """Run one agent in a crowd until it or the command ends. Return the exit status."""
    async with contextlib.AsyncExitStack() as stack:
        stage = _stage(options, options.n[0], stack.enter_context(installed(options)))
        subject = await stack.enter_async_context(
            stage.subject(options.systems[0], server=options.server)
        )
        agent = subject.agent
        if not options.unjoined:
            to_stderr(f"joining {stage.size} members")
            await subject.join()
            await subject.drain()
        if options.churn:
            stack.callback(asyncio.create_task(_churn(subject.crowd)).cancel)
        variables = {
            "AGENT_PID": str(agent.process.pid),
            "AGENT_LOG": str(agent.process.log),
            "CROWD_ADDR": "{}:{}".format(*SEED),
        }
        if isinstance(agent, LocalAgent):
            variables["CONSUL_HTTP_ADDR"] = "{}:{}".format(*agent.http)
        else:
            variables["SERF_RPC_ADDR"] = "{}:{}".format(*agent.rpc_address)
        to_stderr(" ".join(f"{name}={value}" for name, value in variables.items()) + "\n")
        if options.command:
            command = await asyncio.create_subprocess_exec(
                *options.command, env=os.environ | variables
            )
            return await command.wait()
        to_stderr(f"to enter its network: nsenter -t {os.getpid()} -n (without root, add -U)\n")
        while agent.process.running:  # noqa: ASYNC110 - `wait` needs a deadline
            await asyncio.sleep(1)
        raise RuntimeError(f"the agent ended{agent.process.tail()}")


async def _churn(crowd: Crowd) -> None:
    while True:
        newcomer = crowd.add()
        await asyncio.sleep(CHURN_INTERVAL)
        crowd.fail([newcomer])
        await asyncio.sleep(CHURN_INTERVAL)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit status."""
    options = parse(arguments)
    if not isolate():
        print("error: the crowd needs a network namespace, which was refused", file=sys.stderr)
        return 1
    return run_comparison(keep if options.keep else compare, options)


if __name__ == "__main__":
    sys.exit(main())
