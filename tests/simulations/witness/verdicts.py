"""Decides each ``expect`` step as ``docs/reference/programs.md`` defines it."""

import re
from itertools import product

from tests.simulations.witness.findings import are_equal
from tests.simulations.witness.history import ALIVE, FAILED, INSTANT, LEFT, ROUNDING, WAN
from tests.simulations.witness.selections import count_in, names_in, selections

STATUSES = {"alive": ALIVE, "failed": FAILED, "left": LEFT}


def compare_verdicts(history, report, findings):
    expectations = dict(history.steps("expect"))
    steps_with_verdicts = sorted({verdict["step"] for verdict in report["expectations"]})
    findings.compare("steps with verdicts", steps_with_verdicts, sorted(expectations))
    for number, step in expectations.items():
        expectation = _Expectation(history, number, step)
        own = [verdict for verdict in report["expectations"] if verdict["step"] == number]
        reported = sorted([one["node"], one["met"], one["until"]] for one in own)
        outcomes = list(expectation.outcomes())
        witnessed = next((one for one in outcomes if are_equal(reported, one)), outcomes[0])
        findings.compare(f"verdicts of steps[{number}]", reported, witnessed)
        for node, is_met, _ in witnessed:
            kind = "met" if is_met else "unmet"
            findings.count(f"verdict, {kind}" if node else "verdict, no node")
        for kind in expectation.peculiarities():
            findings.count(kind)
        _compare_with_label(step, own, findings)
        _compare_overrides(expectation, report, findings)
        if witnessed[0][0]:
            _compare_warning(expectation, report, findings)


def _compare_with_label(step, verdicts, findings):
    """The generator labels a claim that is true or false by construction."""
    truth = step.get("label", "").partition(" ")[0]
    if truth:
        findings.count(f"claim, {truth} by construction")
        is_met = all(verdict["met"] for verdict in verdicts)
        findings.compare(f"the claim labelled {step['label']!r} is met", is_met, truth == "true")


def _compare_warning(expectation, report, findings):
    if expectation.has_short_count() and not expectation.allows_no_effect:
        findings.count("warning of a short count")
        name = expectation.name
        has_warning = any(name in warning for warning in report["warnings"])
        findings.compare(f"a warning of the short count in {name}", has_warning, witnessed=True)


def _compare_overrides(expectation, report, findings):
    """Each name in several fields gets a warning that tells the last one. No other name does."""
    own = [one for one in report["warnings"] if one.startswith(f"{expectation.name} (")]
    found = [re.search(r"names (\S+) under .* only (\w+) counts", warning) for warning in own]
    reported = sorted(list(match.groups()) for match in found if match)
    findings.compare(f"overrides in {expectation.name}", reported, expectation.overrides())


class _Expectation:
    def __init__(self, history, number, step):
        self.number = number
        self.step = step
        self.name = step.get("label", f"steps[{number}]")
        self.allows_no_effect = history.plan.get("allow_no_effect", False)
        self._history = history
        self._turns_false_at_end = False
        self._moments = history.moments[history.index_before_step(number) :]
        self._fields = [field for field in STATUSES if field in step]
        self._is_wan = step.get("pool") == "wan"
        self._nodes = self._moments[0].nodes
        if self._is_wan:
            self._nodes = {name: self._nodes[name] for name in history.pools()[WAN]}

    # Which claim is checked on which node

    def outcomes(self):
        """Yield the sorted [node, met, decided at] of all nodes, for each choice of the selectors."""
        for nodes in self._select("nodes", self._nodes):
            choices = [self._select(field, self._seen_by(nodes)) for field in self._fields]
            for members in product(*choices):
                yield self._outcome(nodes, dict(zip(self._fields, members, strict=True)))

    def _select(self, field, nodes):
        selector = self.step[field]
        if str(selector).startswith("dc:"):
            nodes = self._nodes
        found = selections(selector, nodes, with_stopped=field in {"failed", "left"})
        if self.allows_no_effect:
            return [[name for name in names if name in self._nodes] for names in found]
        return found

    def _pool_of(self, name):
        return WAN if self._is_wan else self._history.lan_of(name)

    def _seen_by(self, nodes):
        pools = set(map(self._pool_of, nodes))
        return {name: one for name, one in self._nodes.items() if self._pool_of(name) in pools}

    def _outcome(self, nodes, members):
        claim = self._claim(members)
        pools = set(map(self._pool_of, nodes))
        is_invisible = any(self._pool_of(member) not in pools for member, _ in claim)
        if not nodes or not all(members.values()) or is_invisible:
            return [["", False, self.step["at"]]]
        verdicts = []
        for node in sorted(nodes):
            own = [part for part in claim if self._pool_of(part[0]) == self._pool_of(node)]
            # A running node is skipped if the claim says nothing about its datacenter.
            has_stopped = node in self._nodes and self._nodes[node] is None
            if own or "event" in self.step or has_stopped:
                verdicts.append([node, *self._decide(node, own)])
        return verdicts

    def _claim(self, members):
        """Return pairs of a member and its status. A later field overrides an earlier one."""
        statuses = {name: STATUSES[field] for field, names in members.items() for name in names}
        return list(statuses.items())

    # The verdict on one node

    def _decide(self, node, claim):
        """Return whether the claim is met, and when that is certain."""
        at = self.step["at"]
        deadline = at + self.step.get("within", 0)
        timeline = [(max(at, one.at), self._holds(one, node, claim)) for one in self._moments]
        # What happens at the deadline itself is too late: the final heal may have caused it.
        tries = [timeline[0], *(one for one in timeline[1:] if one[0] < deadline - ROUNDING)]
        first = next((index for index, (_, holds) in enumerate(tries) if holds), None)
        if first is None:
            return False, deadline
        end = timeline[first][0] + self.step.get("throughout", 0)
        for when, holds in timeline[first:]:
            if holds:
                continue
            if when < end - ROUNDING:  # the end itself is outside
                return False, when
            if "throughout" in self.step and when < end + INSTANT:
                self._turns_false_at_end = True
        return True, end

    def _holds(self, moment, node, claim):
        process = moment.nodes.get(node)
        if process is None:
            return False
        if any(process.status_of(name, self._pool_of(node)) != status for name, status in claim):
            return False
        return "event" not in self.step or any(map(self._is_awaited, process.events))

    def _is_awaited(self, event):
        payload = self.step.get("payload", event.payload)
        return (event.name, event.payload) == (self.step["event"], payload)

    # What is special about the step

    def has_short_count(self):
        nodes = self._select("nodes", self._nodes)[0]
        found = {field: self._select(field, self._seen_by(nodes))[0] for field in self._fields}
        found["nodes"] = nodes
        return any(len(names) < count_in(self.step[field]) for field, names in found.items())

    def overrides(self):
        """Return the sorted [name, last field] of each name that several fields spell out."""
        fields = {}
        for field in self._fields:
            for name in set(names_in(self.step[field])):
                fields.setdefault(name, []).append(field)
        return sorted([name, own[-1]] for name, own in fields.items() if len(own) > 1)

    def peculiarities(self):
        """Yield the rare cases that the step has. Call `outcomes` first."""
        if self._turns_false_at_end:
            yield "claim that turns false at the very end of its throughout"
        if set(names_in(self.step["nodes"])) - self._nodes.keys():
            yield "expectation on a node that has not started"
        named = [name for field in self._fields for name in names_in(self.step[field])]
        if set(named) - self._nodes.keys():
            yield "expectation about a node that has not started"
        if self.overrides():
            yield "expectation with one name in two fields"
        if self._is_wan:
            yield "expectation in the WAN pool"
