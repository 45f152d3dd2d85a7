"""Draws the JSON of nodes, services and checks.

Each field has few values, so that writes often meet the same entry and change little of it.
"""

SERVER = "lead"
NODES = ("n1", "n1", "N1", "n2")
NODE_IDS = ("", "", *(f"aaaaaaaa-0000-0000-0000-00000000000{digit}" for digit in "12"))
SERVICE_IDS = ("s1", "s2")
SERVICE_NAMES = ("web", "web", "WEB", "db")
CHECK_IDS = ("c1", "c2", "c3")
STATUSES = ("passing", "passing", "warning", "critical")
METADATA = ({}, {"env": "a"}, {"env": "b"}, {"env": "a", "rack": "1"})

NODE = {
    "ID": NODE_IDS,
    "Address": ("192.0.2.1", "192.0.2.2"),
    "TaggedAddresses": ({}, {"wan": "192.0.2.9"}),
    "Meta": METADATA,
}
SERVICE = {
    "Service": SERVICE_NAMES,
    "Tags": ([], ["v1"], ["V1", "v2"]),
    "Port": (1, 2),
    "Address": ("", "192.0.2.3"),
    "Meta": METADATA,
    "Weights": ({"Passing": 1, "Warning": 1}, {"Passing": 2, "Warning": 1}),
}
CHECK = {
    "Name": ("up", "fast"),
    "ServiceID": ("", *SERVICE_IDS),
    "Status": STATUSES,
    "Output": ("", "slow"),
}


class Entries:
    """Remembers the last version of each entry, and changes one field of it at a time.

    A change of several fields would hide a forgotten one behind the index of another.
    """

    def __init__(self, rng):
        self._rng = rng
        self._last = {}

    def node(self, name):
        return {"Node": name, **self._next(NODE, "node", name.lower())}

    def service(self, node):
        service_id = self._rng.choice(SERVICE_IDS)
        return {"ID": service_id, **self._next(SERVICE, "service", node.lower(), service_id)}

    def check(self, node):
        check_id = self._rng.choice(CHECK_IDS)
        fields = self._next(CHECK, "check", node.lower(), check_id)
        return {"Node": node, "CheckID": check_id, **fields}

    def _next(self, choices, *key):
        pick = self._rng.choice
        if key not in self._last:
            self._last[key] = {name: pick(values) for name, values in choices.items()}
        name = pick(list(choices))
        self._last[key][name] = pick(choices[name])
        return self._last[key]
