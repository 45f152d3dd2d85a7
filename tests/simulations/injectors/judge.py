"""Compares the probes' logs with a case. Missing evidence is a failure."""

import json
from dataclasses import dataclass, field
from itertools import chain, permutations

lazy from tests.simulations.injectors.cases import Case

LATE = 0.25
"""Seconds. The table's delays are always longer, and some other datagram is always faster."""


def read_logs(folder, nodes):
    """Return the beacons between these nodes. Each link has a log at each end."""
    logs = (folder.glob(f"{one}+{other}.log") for one, other in permutations(nodes, 2))
    lines = (line for log in chain(*logs) for line in log.read_text().split("\n")[:-1])
    return json.loads(f"[{','.join(lines)}]")


def jobs_of(runs):
    """Return the job of each node's probe."""
    jobs = {}
    for run in runs:
        for source, target in permutations(run.nodes, 2):
            job = jobs.setdefault(run.nodes[source], {"peers": [], "pinged": [], "connects": []})
            connects = run.case.connections and source + target == "aw"
            for key, wanted in {
                "peers": True,
                "pinged": source == "w",
                "connects": connects,
            }.items():
                if wanted and run.nodes[target] not in job[key]:
                    job[key].append(run.nodes[target])
    return jobs


@dataclass
class Run:
    """A case on the nodes that have its roles."""

    case: Case
    nodes: dict[str, str]
    times: list[tuple[float, float, float]] = field(default_factory=list)
    """For each phase: when its faults were due, when they were in force, and when it ended."""
    errors: list[str] = field(default_factory=list)

    def problems(self, log):
        if self.errors:
            return self.errors
        found = [
            f"phase {number}: {problem}"
            for number, (phase, times) in enumerate(zip(self.case.phases, self.times, strict=True))
            for problem in self.in_phase(phase, times, log)
        ]
        return found + self.unfinished(log)

    def unfinished(self, log):
        """Name the connections that were closed before the last phase, and never arrived."""
        if not self.case.connections:
            return []
        sent, _ = self._beacons(log, "connection", "aw", self.times[0][0], self.times[-1][0])
        arrived = {one["sent"] for one in log if one["kind"] == "connection" and "received" in one}
        return [f"a connection never ended: {one}" for one in sent if one["sent"] not in arrived]

    def in_phase(self, phase, times, log):
        """Yield what differs from the phase."""
        absent = {r for r in self.nodes for s in ("down", "left", "unknown") if phase.has(s, r)}
        yield from self._wrong_with_datagrams(phase, absent, times, log)
        yield from self._wrong_with_answers(phase, absent, times, log)

    def _wrong_with_datagrams(self, phase, absent, times, log):
        due, start, end = times
        for link in map("".join, permutations(self.nodes, 2)):
            sent, got = self._beacons(log, "datagram", link, start, end)
            if phase.has("down", link[0]) and sent:
                yield f"{link[0]} runs"
            if absent & set(link) or phase.has("unknown", link):
                continue
            if wrong := _wrong_with_link(phase, link, sent, got):
                yield f"{link} {wrong}: {len(got)} of {len(sent)} datagrams arrived"
            if sent and phase.has("new", link[0]) and sent[-1]["started"] < due:
                yield f"{link[0]} was not restarted"
            if sent and phase.has("moved", link[0]):
                before, _ = self._beacons(log, "datagram", link, self.times[0][0], due)
                if before[0]["host"] == sent[-1]["host"]:
                    yield f"{link[0]} has its old address"

    def _wrong_with_answers(self, phase, absent, times, log):
        _, start, end = times
        for role in self.case.roles[:-1]:
            both = (f"w{role}", f"{role}w")
            silent = role in absent or any(phase.has("cut", link) for link in both)
            sent, got = self._beacons(log, "ping", f"w{role}", start, end)
            if not phase.has("unknown", role) and (not sent or bool(got) == silent):
                yield f"the member {role} answered {len(got)} of {len(sent)} pings"
        if self.case.connections:
            _, got = self._beacons(log, "connection", "aw", start, end)
            if bool(got) == phase.has("cut", "aw"):
                yield f"{len(got)} connections arrived"

    def _beacons(self, log, kind, link, start, end):
        """Return the beacons that were sent in this time, and those that also arrived in it."""
        key = (kind, self.nodes[link[0]], self.nodes[link[1]])
        ours = [one for one in log if (one["kind"], one["source"], one["target"]) == key]
        ours = [
            one for one in ours if start <= one["sent"] and one.get("received", one["sent"]) < end
        ]
        return [one for one in ours if "received" not in one], [
            one for one in ours if "received" in one
        ]


def _wrong_with_link(phase, link, sent, got):
    order = [one["sent"] for one in got]
    if len(sent) < (30 if phase.has("lossy", link) else 5):
        return "has too little evidence"
    if phase.has("cut", link):
        return "is not cut" if got else ""
    if len(got) < 3:
        return "is cut"
    seen = {
        "late": min(one["received"] - one["sent"] for one in got) > LATE,
        "twice": len(set(order)) < len(order),
        "shuffled": order != sorted(order),
    }
    if phase.has("late", link):
        del seen["shuffled"]  # delays vary
    if phase.has("lossy", link):
        seen["lossy"] = any(one["sent"] < max(order) and one["sent"] not in order for one in sent)
    wrong = [state for state, is_so in seen.items() if is_so != phase.has(state, link)]
    return ", ".join(f"is {'' if seen[state] else 'not '}{state}" for state in wrong)
