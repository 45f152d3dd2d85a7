"""Runs cases with the pytest fixture, in both kinds."""

import asyncio
import functools
import json
import time

from tests.simulations.injectors.judge import Run, jobs_of, read_logs
from tests.simulations.injectors.plans import PROBE
from tests.simulations.injectors.probe import observe

PHASE = 4.0
"""Seconds, in a case with a timer. Other phases last until they have their evidence."""
PATIENCE = 20.0


async def inject(cluster, fault, nodes):
    """Translate a fault of the table. What the fixture lacks is passed on, so that it raises."""
    fields = dict(fault)
    method, role = getattr(cluster, fields.pop("do")), fields.pop("nodes")
    groups = {"everybody": cluster.names, "nobody": [], "": []}
    names = groups[role] if role in groups else [nodes[role]]
    if "seconds" in fields:
        fields["seconds"] *= PHASE
    if fault["do"] == "partition":
        await method(names, **fields)
    elif fault["do"] in {"loss", "delay"}:
        await method(fields.pop("rate", 0) or fields.pop("delay"), *names, **fields)
    else:
        await method(*(["nobody"] if role == "nobody" else names), **fields)


def assign(cases):
    """Return the runs. Those that can go on at once get nodes of their own, from node4 on."""
    runs, count = {}, 3
    for name, case in cases.items():
        nodes = {"a": "node1", "b": "node2", "w": "node3"}
        if _is_independent(case):
            count += 1
            nodes["a"] = f"node{count}"
        runs[name] = Run(case, {role: nodes[role] for role in case.roles})
    return runs, count


def _is_independent(case):
    kinds = {fault["do"] for fault in case.faults}
    return case.roles == "aw" and not (case.blocking or kinds & {"partition", "loss", "delay"})


async def run_cases(cluster, runs, folder):
    jobs = jobs_of(runs.values())
    (folder / "jobs").write_text(json.dumps(jobs))
    for name in jobs:
        member = cluster.address(name)
        if cluster.options.kind == "virtual":
            host = member.split(":")[0]
            cluster.spawn(name, functools.partial(observe, folder, name, host, 9, member))
        else:
            await cluster.start_program(name, [*PROBE, folder], env={"GOSSIP_SEEDS": member})
    await cluster.until(lambda: len(list(folder.glob("*.address"))) == len(jobs))
    await asyncio.gather(
        *(_play(cluster, r, folder) for r in runs.values() if _is_independent(r.case))
    )
    for run in runs.values():
        if not run.times and not run.errors:
            await _play(cluster, run, folder)
            await cluster.heal()
    return {name: (run, read_logs(folder, run.nodes.values())) for name, run in runs.items()}


async def _play(cluster, run, folder):
    is_timed = any("seconds" in fault for fault in run.case.faults)
    for phase in run.case.phases:
        due = cluster.now
        try:
            for fault in phase.faults:
                await inject(cluster, fault, run.nodes)
        except Exception as error:  # noqa: BLE001 - the other cases go on
            run.errors.append(f"{fault}: {error!r}")
            return
        start, is_last = cluster.now, phase is run.case.phases[-1]
        if is_timed and not is_last:
            end = (due if phase.faults else run.times[-1][2]) + PHASE
            await asyncio.sleep(end - cluster.now)
            run.times.append((due, start, end))
            continue
        run.times.append((due, start, start))
        while cluster.now < start + PATIENCE:
            if run.case.blocking and cluster.options.kind == "processes":
                time.sleep(1)  # noqa: ASYNC251 - as a test does that calls urlopen
            else:
                await asyncio.sleep(1)
            run.times[-1] = (due, start, cluster.now)
            log = read_logs(folder, run.nodes.values())
            if not any(run.in_phase(phase, run.times[-1], log)) and not (
                is_last and run.unfinished(log)
            ):
                break
