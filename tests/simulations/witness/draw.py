"""Writes the plan of a seed: a few random steps, with one of the `SITUATIONS` among them."""

from random import Random

from simulations.plans.steps import ACTIONS
from tests.simulations.witness import actions
from tests.simulations.witness.script import Script
from tests.simulations.witness.situations import SITUATIONS

SETTINGS = (
    {"coalesce_period": 3, "quiescent_period": 1},
    {"tombstone_timeout": 2, "reap_interval": 1},
)


def has_datacenters(seed):
    return seed % 3 == 2


def draw(seed):
    """Return a valid plan, as its JSON file has it."""
    rng = Random(f"witness {seed}")
    script = Script(rng, _keys(rng, seed))
    script.add("fire", nodes=script.anchor, name="first", payload="v0")

    unsupported = actions.ONLY_PROCESSES | (actions.ONLY_CORE if script.has_agents else set())
    supported = [action for action in ACTIONS if action not in unsupported]
    # Most random claims are false, so some plans go without them, and can pass.
    expectations = ["expect"] * rng.choice([0, 2, 3])
    drawn = [
        *rng.choices([*supported, "fire", "kill", "restart"], k=rng.randint(3, 5)),
        *expectations,
    ]
    rng.shuffle(drawn)
    before = rng.choice([0, rng.randint(1, len(drawn))])

    _add_steps(script, drawn[:before])
    script.wait()
    SITUATIONS[seed % len(SITUATIONS)](script)
    _add_steps(script, drawn[before:])
    if "west-000" in script.up and rng.random() < 0.2:  # for a detection in the WAN pool
        script.wait()
        script.add("kill", nodes=script.stopped("west-000"))

    script.wait()
    # Coalescing can hold an event back for 3 s, even from its sender.
    script.expect(True, nodes=script.anchor, event="first", within=3.017, throughout=1.017)
    if expectations:
        script.expect(False, nodes="all", event="first", payload="v", within=1.017)
    return script.plan()


def _keys(rng, seed):
    if has_datacenters(seed):
        keys = {"datacenters": {"east": rng.randint(2, 3), "west": rng.randint(1, 2)}}
    else:
        keys = {"nodes": rng.randint(3, 5)}
        if rng.random() < 0.4:
            keys["settings"] = rng.choice(SETTINGS)
        if rng.random() < 0.15:
            keys["joined"] = True
    if rng.random() < 0.1:
        keys["allow_no_effect"] = True
    return keys


def _add_steps(script, names):
    for name in names:
        script.wait()
        script.add(name, **getattr(actions, name)(script))
