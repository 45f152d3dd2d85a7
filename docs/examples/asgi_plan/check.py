"""The expectations of plan.toml, asked of this node's service. Exit status 0 means met.

check.py sees N    a worker sees N workers alive
check.py serves    the owners of 20 keys store a value and return it
"""

import json
import os
import sys
from http.client import HTTPConnection
from typing import Any


def call(method: str, path: str, body: str | None = None) -> Any:
    """Return the service's answer. An error ends this program with status 1."""
    connection = HTTPConnection(os.environ["GOSSIP_ADDRESS"], int(os.environ["PORT"]), timeout=5)
    connection.request(method, path, body)
    if "error" in (answer := json.load(connection.getresponse())):
        sys.exit(f"it answers {answer}")
    return answer


match sys.argv[1:]:
    case ["sees", count]:
        if len(members := call("GET", "/status")["members"]) != int(count):
            sys.exit(f"it sees {members}")
    case ["serves"]:
        for path in (f"/items/price-{number}" for number in range(20)):
            call("PUT", path, "12")
            if (answer := call("GET", path))["value"] != "12":
                sys.exit(f"it answers {answer}")
    case _:
        sys.exit(__doc__)
