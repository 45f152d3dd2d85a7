"""Draws the fields of one step. Each function has the name of its action, and takes the `Script`.

Faults name their nodes, so that the script knows which ones run. Expectations use all selectors.
"""

ONLY_PROCESSES = {"run"}
ONLY_CORE = {
    "deliver", "disk_full", "jump", "plaintext", "poison", "reuse_address", "seed_name", "slow",
}  # fmt: skip


# Processes


def join(script):
    if script.rng.random() < 0.25:
        node = script.victim()
        mates = [name for name in script.mates_of(node) if name in script.up and name != node]
        if mates:
            return {"nodes": node, "to": script.rng.choice(mates)}
    return {"nodes": script.started(script.rng.choice([script.new_name(), *script.down]))}


def leave(script):
    script.ensure_spare_node()
    return {"nodes": script.stopped(script.victim())}


def kill(script):
    return leave(script) | script.maybe(machine=True)


def reuse_address(script):
    return leave(script)


def restart(script):
    node = script.started(script.rng.choice(script.down or script.up[1:]))
    fields = {"nodes": node, **script.maybe(with_memory=True)}
    if not script.has_agents and script.rng.random() < 0.2:
        fields["new_address"] = True
    return fields


def force_leave(script):
    member = script.rng.choice(script.mates_of(script.anchor)[1:])
    return {"nodes": script.anchor, "to": member, **script.maybe(prune=True)}


def pause(script):
    return {"nodes": script.victim(), "seconds": script.duration()}


def slow(script):
    delay = script.rng.choice([0.01, 0.3])
    return {"nodes": script.victim(), "delay": delay, **script.maybe(seconds=script.duration())}


def jump(script):
    return {"nodes": script.running(), "seconds": script.duration()}


def disk_full(script):
    return {"nodes": script.running(), **script.maybe(seconds=script.duration())}


def disk_damage(script):
    return {"nodes": script.rng.choice([*script.up, *script.down])}


# Messages


def fire(script):
    script.payloads.append(script.new_payload())
    fields = {"nodes": script.running(), "name": "deploy", "payload": script.payloads[-1]}
    if script.has_agents:  # no `count`, because the plan would not tell when the second is fired
        datacenter = script.rng.choice(list(script.keys["datacenters"]))
        return fields | script.maybe(datacenter=datacenter)
    return fields | script.maybe(count=3)


def deliver(script):
    return fire(script) | {"within": 3.05} | script.maybe(size=2000, handled=True)


def ask(script):
    return {"nodes": script.running()}


def tags(script):
    return {"nodes": script.running(), "tags": {"zone": script.new_payload()}}


def rotate_key(script):
    script.keys["encrypted"] = True
    return {}


def plaintext(script):
    script.keys["encrypted"] = True
    return {"nodes": script.running(), "count": 3}


def poison(script):
    return {"nodes": script.victim(), "seconds": 2.05}


# The network


def loss(script):
    one, other = script.pair()
    where = script.rng.choice([{}, {"nodes": one}, {"nodes": one, "to": other}])
    rate = script.rng.choice([0.1, 0.5, 1])
    return {"rate": rate, **where, **script.maybe(seconds=script.duration())}


def duplicate(script):
    return {"rate": 0.4, **script.maybe(seconds=script.duration())}


def reorder(script):
    return duplicate(script) | script.maybe(delay=0.2)


def delay(script):
    optional = script.maybe(nodes=script.running(), jitter=0.05, seconds=script.duration())
    return {"delay": script.rng.choice([0.02, 0.4]), **optional}


def cut(script):
    one, other = script.pair()
    return {"nodes": one, "to": other, **script.maybe(udp_only=True, seconds=script.duration())}


def partition(script):
    return {"nodes": script.running(), **script.maybe(seconds=script.duration())}


def seed_name(script):
    return script.maybe(nodes=script.running(), count=2, seconds=script.duration())


def heal(_script):
    return {}


# Expectations


def expect(script):
    """Draw a claim of unknown truth."""
    rng = script.rng
    timing = script.maybe(within=script.window(), throughout=script.window())
    if script.has_agents and rng.random() < 0.2:
        claim = rng.choice([{"alive": "all"}, {"alive": "dc:west"}, {"failed": "west-000"}])
        return {"nodes": script.anchor, "pool": "wan", **claim, **timing}
    node = rng.choice([*script.up, *script.down])
    member = rng.choice(script.mates_of(node))
    claims = [
        {"alive": member},
        {"failed": member},
        {"left": member},
        {"alive": rng.choice(["all", "first:1", "last:1"])},
        {"event": "deploy"},
        {"event": "first", "alive": member},
    ]
    if script.payloads:
        claims.append({"event": "deploy", "payload": rng.choice(script.payloads)})
    if script.down:
        claims.append({rng.choice(["failed", "left"]): "dead:1"})
    selectors = [node, "all", "first:2", "last:1", "random:2"]
    if script.has_agents:
        selectors.append(f"dc:{node.rpartition('-')[0]}")
    return {"nodes": rng.choice(selectors), **rng.choice(claims), **timing}
