"""One table for the rules about other datacenters, which `gossip top` and the web UI both have.

A case lists the answers that arrive, and says what the line is and which list is due at `now`. Times
are seconds from `EPOCH`, and ``{0}`` in a text stands for `EPOCH` as the reader sees it. A check is
written ``node/id``, or ``node`` for its serfHealth. Status 0 means that no answer came.
"""

import json
from pathlib import Path

EPOCH = 1_700_000_000
_TABLE = json.loads((Path(__file__).parents[1] / "data/site_cases.json").read_text("utf-8"))


def check(text, **fields):
    node, _, check_id = text.partition("/")
    check_id = check_id or "serfHealth"
    return {"Node": node, "CheckID": check_id, "Name": check_id, "Output": "", "Notes": ""} | fields


def _response(answer):
    """Fill in status, body and size."""
    body = answer.get("body", json.dumps([check(one) for one in answer.get("checks", ())]))
    return {"status": 200, "body": body, "size": len(body)} | answer


UNREAD = _TABLE["unread"]
READ = [case | {"answers": list(map(_response, case["answers"]))} for case in _TABLE["read"]]
