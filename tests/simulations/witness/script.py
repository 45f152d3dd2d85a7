"""A plan while it is being drawn: its steps so far, and which nodes they leave running.

Steps begin on multiples of 0.1 s. Faults and windows end at odd times between those. Otherwise a
window could end together with a step or a node's timer, and rounding would decide the verdict.
Only the situation `stop_at_end_of_hold` draws such a tie, because a rule decides that one.
"""

GAPS = (0.3, 1.1, 2.7, 6.3)
FAULT_SECONDS = (0.55, 3.05, 12.05, 100.05)
WINDOWS = (1.017, 4.017, 9.017)


class Script:
    def __init__(self, rng, keys):
        self.rng = rng
        self.keys = keys
        """The plan's keys, apart from ``steps`` and ``seconds``."""
        self.has_agents = "datacenters" in keys
        sizes = keys["datacenters"] if self.has_agents else {"node": keys["nodes"]}
        self.up = [f"{prefix}-{n:03}" for prefix, size in sizes.items() for n in range(size)]
        self.down = []
        self.anchor = self.up[0]
        """It is never stopped, paused or forced to leave, so some claims about it are certain."""
        self.payloads = []
        """Those of the events named ``deploy``."""
        self.steps = []
        self.at = 0.0

    # Steps

    def add(self, do, **fields):
        self.steps.append({"at": self.at, "do": do, **fields})

    def expect(self, truth=None, **fields):
        """Add an expectation. `truth` says whether it must be met, if that is certain."""
        if truth is not None:
            fields["label"] = f"{str(truth).lower()} {len(self.steps)}"
        self.add("expect", **fields)

    def wait(self, *choices):
        self.at = round(self.at + self.rng.choice(choices or GAPS), 1)

    def plan(self):
        return {**self.keys, "seconds": int(self.at) + 3.07, "steps": self.steps}

    # Choices

    def maybe(self, **fields):
        """Return each field with a chance of one half."""
        return {key: value for key, value in fields.items() if self.rng.random() < 0.5}

    def duration(self):
        return self.rng.choice(FAULT_SECONDS)

    def window(self):
        return self.rng.choice(WINDOWS)

    def running(self):
        return self.rng.choice(self.up)

    def victim(self):
        return self.rng.choice(self.up[1:])

    def neighbour(self):
        """Return another running node of the anchor's pool."""
        return self.rng.choice([name for name in self.mates_of(self.anchor)[1:] if name in self.up])

    def pair(self):
        return self.rng.sample(self.up, 2)

    def mates_of(self, name):
        """Return the nodes of a node's LAN pool, with itself and the stopped ones."""
        prefix = name.rpartition("-")[0]
        return [other for other in (*self.up, *self.down) if other.startswith(prefix)]

    def new_name(self):
        """Return a name in the anchor's pool that no node has had."""
        return f"{self.anchor.rpartition('-')[0]}-{len(self.mates_of(self.anchor)):03}"

    def new_payload(self):
        return f"v{len(self.steps)}"

    # Which nodes run

    def stopped(self, name):
        self.up.remove(name)
        self.down.append(name)
        return name

    def started(self, name):
        if name in self.down:
            self.down.remove(name)
        if name not in self.up:
            self.up.append(name)
        return name

    def ensure_spare_node(self):
        """Let a node join if a stop would leave the anchor alone in its pool."""
        if len(set(self.mates_of(self.anchor)).intersection(self.up)) < 3:
            self.add("join", nodes=self.started(self.new_name()))
            self.wait(1.1, 2.7)
