"""Judges the catalog after every write. It sees only views, and imports nothing of the agent.

The catalog lags behind the agent, and operations overlap. So each rule refers to all the states
that the agent has had since the catalog was last in step:

* exposed: an instance begins to pass only if it was healthy in one of them. Once the catalog has
  shown its failure, the states before that failure no longer count.
* missing: an instance that is healthy in all of them is not removed.
* none left: if each of them has a healthy instance of a service, its list does not become empty.
  An instance that the catalog has lost does not count.
* different: when the sync has ended, the catalog equals the last one.
"""

from collections import Counter
from typing import NamedTuple

from tests.agent.local.between_writes import exceptions
from tests.agent.local.between_writes.view import View


class Fault(NamedTuple):
    rule: str
    text: str


class Judge:
    """Follows the agent's states and the catalog's.

    Attributes:
        faults: the broken rules, in the order of time.
        counts: what was judged, and which exceptions were used.
    """

    def __init__(self):
        self.faults = []
        self.counts = Counter()
        self._catalog = View({}, {})
        self._states = [self._catalog]
        self._reached = Counter()  # by instance, the oldest state that the catalog may still show
        self._unwritten = set()  # the instances with a change that the catalog lacks
        self._unwritten_after = []  # its value after each operation
        self._lost = set()  # the instances that others removed, until the agent writes them again

    def agent_changed(self, state):
        old = self._states[-1]
        instances = old.services.keys() | state.services.keys()
        self._unwritten |= {one for one in instances if old.entries(one) != state.entries(one)}
        self._unwritten_after.append(set(self._unwritten))
        self._states.append(state)

    def others_wrote(self, catalog):
        """Take note of a write that is part of the story, and not the agent's."""
        self._lost |= self._catalog.services.keys() - catalog.services.keys()
        self._catalog = catalog

    def agent_wrote(self, catalog):
        before = self._catalog
        self._catalog = catalog
        self._lost -= catalog.services.keys()
        self._unwritten -= {
            one
            for one in self._unwritten
            if before.entries(one) != catalog.entries(one) == self._states[-1].entries(one)
        }
        self.counts["writes"] += 1
        for instance in catalog.services:
            if not catalog.passes(instance):
                self._note_failure(instance)
            elif not before.passes(instance):
                self._judge_passing(instance)
        for instance in sorted(before.services.keys() - catalog.services.keys()):
            if all(state.passes(instance) for state in self._states):
                self.faults.append(Fault("missing", f"{instance} is healthy, but was removed"))
        for name in sorted({service.name for service in before.services.values()}):
            if before.passing(name) and not catalog.passing(name):
                self._judge_empty_list(name, before)

    def sync_ended(self):
        state = self._states[-1]
        if self._catalog != state:
            self.faults.append(Fault("different", f"{self._catalog} is not the agent's {state}"))
        for name in {service.name for service in state.services.values()}:
            if self._is_always_served(name) and not (
                self._states[0].passing(name) & state.passing(name)
            ):
                self.counts["switches"] += 1
        self._states = [state]
        self._reached.clear()
        self._lost.clear()
        self._unwritten.clear()
        self._unwritten_after.clear()

    def _note_failure(self, instance):
        for number in range(self._reached[instance], len(self._states)):
            if not self._states[number].passes(instance):
                self._reached[instance] = number
                return

    def _judge_passing(self, instance):
        states = self._states[self._reached[instance] :]
        for skipped, state in enumerate(states):
            if state.passes(instance):
                self._reached[instance] += skipped
                return
        self.faults.append(Fault("exposed", f"{instance} fails, but is in ?passing"))

    def _is_always_served(self, name):
        return all(state.passing(name) - self._lost for state in self._states)

    def _judge_empty_list(self, name, before):
        if not self._is_always_served(name):
            return
        blues = before.passing(name)
        if exceptions.switch_is_one_operation(name, self._states, blues):
            self.counts["tolerated: a switch within one operation"] += 1
        elif exceptions.blue_had_an_unwritten_change(
            name, self._states, self._unwritten_after, blues
        ):
            self.counts["tolerated: a switch from an instance with an unwritten change"] += 1
        else:
            self.faults.append(Fault("none left", f"{name} is served, but ?passing is empty"))
