"""Runs cases as plans, in virtual time and on processes."""

import json
import os
import random
import signal
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

from simulations.campaign.faults import Faults
from simulations.cluster.experiment import Interrupted, run_processes
from simulations.plans.plan import Plan
from simulations.plans.steps import ON_THE_NETWORK
from simulations.world.world import World
from tests import ROOT
from tests.simulations.injectors import own_sockets, probe
from tests.simulations.injectors.judge import Run, jobs_of, read_logs
from tests.support.no_namespaces import without_namespaces

PROBE = [sys.executable, "-I", "-S", probe.__file__]
MARGIN = 1.0
"""Seconds that the runner gets to put a fault in force, once it has begun with it."""


def step_of(fault, nodes, at=0, phase=1):
    """Translate a fault of the table."""
    selectors = nodes | {"everybody": "all", "nobody": "dead:1", "": ""}
    step = fault | {key: selectors[fault[key]] for key in ("nodes", "to") if key in fault}
    step["seconds"] = fault.get("seconds", 0) * phase
    step["allow_no_packets"] = fault["do"] in ON_THE_NETWORK  # the probes judge its effect
    return {"at": at} | {key: value for key, value in step.items() if value}


def is_local(case):
    """Whether other cases can run on other nodes meanwhile."""
    return all(fault["nodes"] for fault in case.faults)


def share_out(cases):
    """Return the cases and the seconds of a phase for pools that run at once.

    Faults of the whole network take turns in small pools. A case with a kill is the last there.
    """
    local = {name: case for name, case in cases.items() if is_local(case)}
    small = [{}, {}, {}]

    def order(name):
        return any(f["do"] == "kill" for f in cases[name].faults), -len(cases[name].phases), name

    for name in sorted(cases.keys() - local.keys(), key=order):
        min(small, key=lambda pool: sum(len(c.phases) for c in pool.values()))[name] = cases[name]
    return [(local, 10), *((pool, 6) for pool in small)]


def schedule(cases, phase):
    """Return a plan and its runs. Local cases run at once on their own nodes, others in turn."""
    runs, steps, at, count = {}, [], phase, 1  # the probes get a phase to start
    together = all(map(is_local, cases.values()))
    for name, case in cases.items():
        first = count if together else 1
        nodes = {role: f"node-{first + n:03}" for n, role in enumerate(case.roles[:-1])}
        count = max(count, first + len(nodes))
        run = runs[name] = Run(case, nodes | {"w": "node-000"})
        for number, one in enumerate(case.phases):
            due = at + number * phase
            steps += [step_of(fault, run.nodes, due, phase) for fault in one.faults]
            run.times.append((due, due, due + phase))
        if not together:
            at = run.times[-1][2]
    end = max(run.times[-1][2] for run in runs.values())
    return {"nodes": count, "seconds": end, "steps": steps}, runs


class _ProbedWorld(World):
    """A world has no programs, so each probe shares the process and the socket of its node."""

    def __init__(self, jobs):
        super().__init__()
        self.log, self._jobs, self._probes = [], jobs, {}

    def add(self, name, **options):
        host = super().add(name, **options)
        job = self._jobs[name]
        self._probes[host] = probe.Probe(
            name, job, host.address[0], lambda: self.now, self.log.append
        )
        host.node.receive_packet = partial(self._receive_packet, host, host.node.receive_packet)
        self.at(self.now + probe.TICK / 2, self.give, host, self._tick, host, 0)
        return host

    def _tick(self, host, tick):
        for peer, _, data in self._probes[host].datagrams(tick):
            self._send(host, data, self.hosts[peer].address)
        for peer in self._jobs[host.name]["connects"] if tick % 5 == 0 else ():
            self.at(self.now + 0.05, self._joined, host, peer, *self.join(host, self.hosts[peer]))
        self.at(self.now + probe.TICK, self.give, host, self._tick, host, tick + 1)

    def _joined(self, host, peer, exchange):
        """The only connections of a world are those of its nodes, such as a join."""
        if exchange.done and not exchange.error:
            beacon = self._probes[host].beacon("connection", peer)
            self.log.append(beacon | {"received": self.now})

    def _receive_packet(self, host, to_node, data, source, now):
        self._probes[host].datagram_received(data)
        if not data.startswith(b"{"):
            to_node(data, source, now)


def in_virtual_time(case):
    plan, runs = schedule({"": case}, phase=4)
    world = _ProbedWorld(jobs_of(runs.values()))
    run = runs[""]
    run.times = [
        tuple(world.now + at for at in (due, due + 0.01, end)) for due, _, end in run.times
    ]
    Faults(world, Plan.parse(plan), random.Random(1)).begin()
    world.run(plan["seconds"])
    return run, world.log


def on_processes(cases, phase, folder, *, namespaces=True):
    """Run the cases in one pool. The runner is a child, because it enters namespaces."""
    plan, runs = schedule(cases, phase)
    plan["settings"] = {"probe_interval": 10, "gossip_interval": 0.5}  # this saves CPU
    program = PROBE if namespaces else own_sockets.PROBE
    plan["programs"] = [{"name": "probe", "command": [*program, str(folder)]}]
    # The runner reports each step, so these show when it was on time and when it was late.
    tick = {"do": "expect", "nodes": "node-000", "alive": "node-000"}
    plan["steps"] += [tick | {"at": n / 2} for n in range(int(2 * plan["seconds"]) + 1)]
    (folder / "plan.json").write_text(json.dumps(plan))
    (folder / "jobs").write_text(json.dumps(jobs_of(runs.values())))
    command = [sys.executable, "-m", __name__, folder / "plan.json"]
    if not namespaces:
        command = [*without_namespaces(), *command, "--own-sockets"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, timeout=240, check=False)
    assert done.returncode == 0, done.stderr.decode()
    zero, reports, ticks, problems = json.loads(done.stdout)
    assert not problems

    def reached(at):
        return next((real for real in reports if real >= at), reports[-1])

    for run in runs.values():
        lag = 0  # a fault that begins late also ends late
        for number, (due, _, end) in enumerate(run.times):
            # A second's tick comes after all its faults, which can take long on a busy machine.
            lag = max(lag, ticks[2 * due] - due)
            run.times[number] = (zero + due, zero + reached(due + lag + MARGIN), zero + end)
    return {name: (run, read_logs(folder, run.nodes.values())) for name, run in runs.items()}


def _run_until_the_end(plan):
    """Print the plan's second 0 on the probes' clock, the times of reports and ticks, and failed steps."""
    zeros, reports, ticks = [], [], []

    def note(row):
        if row.at is not None and not (reports and reports[-1] >= plan.seconds):
            zeros.append(time.monotonic() - row.at)
            reports.append(row.at)
            if row.what == "expect node-000":
                ticks.append(row.at)
            if row.at >= plan.seconds:  # the pool need not settle
                os.kill(os.getpid(), signal.SIGTERM)

    try:
        record = run_processes(plan, note)
    except Interrupted as interrupted:
        record = interrupted.record
    json.dump([min(zeros), reports, ticks, record.problems], sys.stdout)


if __name__ == "__main__":
    if "--own-sockets" in sys.argv:
        own_sockets.admit_probes(Path(sys.argv[1]).parent)
    _run_until_the_end(Plan.load(Path(sys.argv[1])))
