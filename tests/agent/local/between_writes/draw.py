"""Draws the story of a seed. There are few IDs, so that operations often meet."""

import random
from dataclasses import replace

from tests.agent.local.between_writes.story import (
    NODE,
    AddCheck,
    Check,
    Deregister,
    Lose,
    Maintain,
    Pause,
    Register,
    Rejoin,
    Reload,
    RemoveCheck,
    Restart,
    Round,
    Service,
    Update,
)

ROUNDS = 8
SERVICES = ("web-blue", "web-green", "db-1", "db-2")
NODE_CHECKS = ("disk", "memory")
MOVING_CHECK = "shared"
"""A check ID that a service takes from one that the same reload removes."""
NOTES = (30_000, 30_000, 30_000, 70_000)
"""Sizes of large notes. Three of the smaller ones do not fit into one write, nor does the larger."""


def draw(seed):
    """Return the rounds of a seed."""
    return Dice(random.Random(seed)).story()


class Dice:
    """Draws parts of a story, and remembers the definitions so that it can vary them."""

    def __init__(self, rng):
        self._rng = rng
        self._defined = {}

    def story(self):
        services = tuple(self._service(one) for one in self._rng.sample(SERVICES, 3))
        rounds = [Round((Reload(put=services),))]
        while len(rounds) < ROUNDS:
            if self._chance(0.15):
                rounds += self._switch()
            elif self._chance(0.05):
                rounds += self._move()
            else:
                rounds.append(self._round())
        return tuple(rounds)

    def _chance(self, probability):
        return self._rng.random() < probability

    def _round(self):
        operations = []
        if self._chance(0.35):
            operations.append(self._disruption())
        for _ in range(self._rng.choice((1, 1, 2, 3, 5))):
            operations += self._pause()
            operations.append(self._operation())
        return Round(tuple(operations), self._rng.choice((0.01, 0.5, 4.0)))

    def _pause(self):
        return [Pause(self._rng.choice((0.4, 0.4, 1.3, 2.6)))] if self._chance(0.6) else []

    def _switch(self):
        """Return a round that leaves only blue healthy, and one that switches to green."""
        blue, green = self._rng.sample(SERVICES[:2], 2)
        healthy = (Check("passing"),)
        before = [
            Maintain(NODE, enable=False),
            Update(NODE, "passing", all_checks=True),
            Deregister(blue),
            Deregister(green),
            Register(Service(blue, healthy)),
            Register(Service(green, healthy)),
        ]
        green_down, green_up = self._rng.choice(
            [
                (Update(green, "critical"), Update(green, "passing")),
                (Update(green, "critical"), RemoveCheck(green)),
                (Maintain(green, enable=True), Maintain(green, enable=False)),
                (Deregister(green), Register(Service(green, healthy))),
            ]
        )
        blue_down = self._rng.choice(
            [Update(blue, "critical"), Maintain(blue, enable=True), Deregister(blue)]
        )
        busy = Reload(put=tuple(self._service(one) for one in SERVICES[2:]))
        switch = (busy, *self._pause(), green_up, *self._pause(), blue_down)
        return [Round((*before, green_down)), Round(switch, write_seconds=0.5)]

    def _move(self):
        """Return rounds in which a service changes its ID, and its check keeps its own."""
        old, new = self._rng.sample(SERVICES, 2)
        checks = (self._check(MOVING_CHECK),)
        reloads = (
            Reload(put=(Service(old, checks),)),
            Reload(put=(Service(new, checks),), drop=(old,)),
            Reload(drop=(new,)),
        )
        return [Round((reload,)) for reload in reloads]

    def _disruption(self):
        edit = self._reload() if self._chance(0.5) else Reload()
        return self._rng.choice(
            [
                Lose(NODE),
                Lose(self._rng.choice(SERVICES)),
                Rejoin(edit.put, edit.drop),
                Restart(edit.put, edit.drop),
            ]
        )

    def _operation(self):
        service = self._rng.choice(SERVICES)
        owner = NODE if self._chance(0.3) else service
        match self._rng.randrange(12):
            case 0 | 1 | 2:
                return self._reload()
            case 3 | 4:
                return Register(self._service(service), replace_checks=self._chance(0.5))
            case 5:
                return Deregister(service)
            case 6:
                names = NODE_CHECKS if owner == NODE else (f"{owner}-extra",)
                return AddCheck(owner, self._check(self._rng.choice(names)))
            case 7:
                return RemoveCheck(owner)
            case 8 | 9:
                output = self._rng.choice(("", "", "other output"))
                return Update(owner, self._status(), output, all_checks=self._chance(0.5))
            case _:
                return Maintain(owner, enable=self._chance(0.5))

    def _reload(self):
        chosen = self._rng.sample(SERVICES, self._rng.randint(1, 3))
        drop = [chosen.pop()] if self._chance(0.3) else []
        put = [self._service(one) for one in chosen]
        if self._chance(0.3):
            old, new = self._rng.sample(NODE_CHECKS, 2)
            drop.append(old)
            put.append(self._check(new))
        return Reload(tuple(put), tuple(drop))

    def _service(self, service_id):
        """Return a new definition, or the last one with another port or number of checks."""
        old = self._defined.get(service_id)
        if old is None or self._chance(0.3):
            new = Service(service_id, self._checks())
        elif self._chance(0.4):
            new = replace(old, port=old.port + 1)
        elif len(old.checks) == 1:
            new = replace(old, checks=(*old.checks, self._check()))
        else:
            new = replace(old, checks=old.checks[:1])
        self._defined[service_id] = new
        return new

    def _checks(self):
        if self._chance(0.15):
            return tuple(Check(self._status(), notes=self._rng.choice(NOTES)) for _ in range(4))
        return tuple(self._check() for _ in range(self._rng.choice((0, 1, 1, 1, 2))))

    def _check(self, check_id=""):
        return Check(self._status(), check_id)

    def _status(self):
        return self._rng.choice(
            ("passing", "passing", "passing", "critical", "critical", "warning")
        )
