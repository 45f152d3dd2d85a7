"""The expectations of plan.toml, asked of this node's service. Exit status 0 means met.

check.py sees N        a worker sees N workers alive
check.py write VALUE   storing the item works
check.py reads VALUE   the item has this value, at whichever worker answers
"""

import json
import os
import sys
from http.client import HTTPConnection
from typing import Any


def call(method: str, path: str, body: str | None = None) -> Any:
    """Return the service's answer. An error ends this program with status 1."""
    connection = HTTPConnection(os.environ["GOSSIP_ADDRESS"], int(os.environ["PORT"]), timeout=2)
    connection.request(method, path, body)
    return json.load(connection.getresponse())


match sys.argv[1:]:
    case ["sees", count]:
        if len(members := call("GET", "/status")["members"]) != int(count):
            sys.exit(f"it sees {members}")
    case ["write", value]:
        call("PUT", "/items/price", value)
    case ["reads", value]:
        for _ in range(10):
            if (answer := call("GET", "/items/price"))["value"] != value:
                sys.exit(f"it answers {answer}")
    case _:
        sys.exit(__doc__)
