"""What a report must say about the user's code. See "Handlers, watches and checks" in ``plans.md``.

A script that is missing writes nothing. Its event is fired or its interval passes in every plan,
so it is known to have been due.
"""

from collections import defaultdict

from tests.simulations.witness.user_code.draw import NODES, SURVIVOR, VICTIM

REFUSED = 2


class Witness:
    """The file that `act.sh` has written."""

    def __init__(self, text):
        self._notes = defaultdict(list)
        for line in text.splitlines():
            node, name, note = line.split()
            self._notes[name, node].append(note)

    def count(self, part, note, nodes=NODES):
        return sum(self._notes[part.name, node].count(note) for node in nodes)

    def first_end(self, part, node):
        return next((note for note in self._notes[part.name, node] if note != "began"), None)


def compare(scenario, witness, status, report, findings):
    if any(part.behaviour.startswith("needs-") for part in scenario.parts):
        findings.compare("exit status of a plan whose watch cannot run", status, REFUSED)
        findings.count("plan that is refused")
        return
    if report is None:
        findings.differences.append(f"the plan ended with status {status}, without a report")
        return
    culprits = [part for part in scenario.parts if _fails_the_plan(scenario, witness, part)]
    what = f"exit status (culprits {culprits}, problems {report['problems']})"
    findings.compare(what, status, 1 if culprits else 0)
    findings.compare("passed", report["passed"], not culprits)
    findings.count("plan that fails" if culprits else "plan that passes")
    for part in scenario.parts:
        if part not in culprits:
            _compare_warnings(witness, part, report["warnings"], findings)
        if part.kind != "program":
            _compare_runs(scenario, witness, part, report.get("handler_runs", []), findings)


def _fails_the_plan(scenario, witness, part):
    if part.behaviour == "is-missing":
        return True
    if not witness.count(part, "failed"):
        return False
    if part.kind in {"handler", "watch"}:
        return scenario.circumstance in {"calm", "before a fault"}
    return part.kind == "program"


def _label(part):
    """Return the word by which a report names a part."""
    return "member-join" if part.kind == "member-handler" else part.name


def _compare_warnings(witness, part, warnings, findings):
    def compare_one(what, words, witnessed):
        reported = any(all(word in warning for word in words) for warning in warnings)
        findings.compare(f"warning that {part} {what}", reported, witnessed)
        findings.count(f"warning that a part {what}", witnessed)

    if part.kind == "program":
        was_stopped = witness.count(part, "stopped", [SURVIVOR]) > 0
        compare_one("died in the background", [part.name, "background"], was_stopped)
        return
    has_begun = witness.count(part, "began") > 0
    if part.kind == "watch":  # its first run has no event, and one that hangs gets no second
        has_begun &= part.has_event and part.behaviour != "hangs"
    compare_one("never ran", [_label(part), "no node"], not has_begun)
    if part.kind == "check":
        return
    if witness.count(part, "failed"):
        compare_one("failed", ["handler failed"], True)
    if witness.count(part, "began", [SURVIVOR]) and not witness.first_end(part, SURVIVOR):
        compare_one("still runs", ["still running"], True)


def _compare_runs(scenario, witness, part, runs, findings):
    for node in NODES:
        own = [run for run in runs if run["node"] == node and _label(part) in run["name"]]
        reported = [run["outcome"] for run in own]
        what = f"runs of {part} on {node}"
        if part.behaviour == "is-missing":
            if node == SURVIVOR:
                findings.compare(what, set(reported), {"not started"})
            continue
        was_killed = node == VICTIM and scenario.fault == "kill"
        # Only the handler of a late event begins after the restart. A watch also runs at the start.
        is_late = part.kind == "handler" and scenario.circumstance == "after a fault"
        witnessed = _outcomes(witness, part, node, was_killed=was_killed and not is_late)
        if was_killed:  # a later run may have been killed before it wrote its first line
            reported, witnessed = reported[:1], witnessed[:1]
        findings.compare(what, reported, witnessed)
        for outcome in witnessed:
            findings.count(f"run, {outcome}")


def _outcomes(witness, part, node, *, was_killed):
    """Return the outcome of each run that a report lists. A part always ends in the same way."""
    count = witness.count(part, "began", [node])
    outcome = witness.first_end(part, node) or ("interrupted" if was_killed else "unfinished")
    return [outcome] * (min(count, 1) if part.kind == "check" else count)
