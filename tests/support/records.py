"""An example of each exported record, which releases 0.5.0 and later can all build.

To keep a release's pickles, run this file with only that release on the path::

    python -P tests/support/records.py tests/data/pickles
"""

import pickle
import sys
from pathlib import Path

import gossip
from gossip import consul_events
from gossip.swim.evidence import State, Way
from gossip.wire.retained import EventSelector

ID = "6f1c2a3e-0b7d-4c55-9a11-3d2e8f7b6c40"


def examples(release):
    """Return the examples that a release can have, by name."""
    member = gossip.Member(
        "web-1", "10.0.0.1", 8301, {"app": "web"}, gossip.MemberStatus.ALIVE, 1, 5, 2, 2, 5, 4
    )
    change = gossip.Change(7, 12.5, "web-1", State.ALIVE, State.SUSPECT, 3, way=Way.GOSSIP)
    receipt = gossip.Receipt(gossip.ReceiptState.FAILED, 3, "disk full")
    keys = gossip.KeyResult({"web-1": "done"}, 2, 1, answered=["web-1"], missing=["web-2"])
    records = [
        member,
        member.status,
        change,
        receipt,
        receipt.state,
        keys,
        # The stored pickles have this limit, which was the default of their releases.
        gossip.Config.lan("web-1", bind="127.0.0.1", tags={"app": "web"}, max_ltime_jump=2**32),
        gossip.Coordinate((0.5,) * 8, 1.5, 0.0, 0.25),
        gossip.DeclaredFailed("web-2", 4.5),
        gossip.EventsMissed("web-2", b"12345678", 3, 5, cursor="a-1"),
        gossip.FiredEvent(ID, "deploy", b"v1", "^web", "shop", "blue", ltime=9),
        gossip.Gap(2, cursor="a-2"),
        gossip.MemberFailed(member, change=change),
        gossip.MemberJoined(member, change=change),
        gossip.MemberLeft(member, change=change),
        gossip.MemberReaped(member),
        gossip.MemberSuspected(member, change),
        gossip.MemberUpdated(member),
        gossip.NameConflictLost("web-1", 1, 3),
        gossip.OldFailure(member, change=change),
        gossip.QueryAck("web-1"),
        gossip.QueryAnswer("web-1", b"yes"),
        gossip.QueryOutcome(gossip.QueryState(1)),
        gossip.QueryReceived(5, 6, "load", b"?", "web-2", 20.5),
        gossip.QueryState(1),
        gossip.Receipts(complete=False, members={"web-1": receipt}, reason="failed"),
        gossip.RetainedEvent("deploy", b"v1", ID, 9, selector=EventSelector(where=("app=web",))),
        gossip.RotationStep("install", bytes(16), keys),
        gossip.SyncReplies([gossip.QueryAck("web-1")]),
        gossip.UserEvent(9, "deploy", b"v1", coalesce=False),
        gossip.Workers(range(7946, 7950), ["10.0.0.1"]),
    ]
    found = {type(record).__name__: record for record in records}
    rollout = consul_events.InRollout(ID, 8, consul_events.Step.TURN)
    found["FiredEvent of a rollout"] = gossip.FiredEvent(ID, "deploy", rollout=rollout)
    listed = found["FiredEvent with its JSON"] = gossip.FiredEvent(ID, "deploy")
    object.__setattr__(listed, "json", b"{}")
    if release != "0.5.0":
        selector = consul_events.TagSelector(("app=web",), ("zone=^1",), is_narrowed=True)
        found["FiredEvent with tags"] = gossip.FiredEvent(ID, "deploy", tag_selector=selector)
    return found


if __name__ == "__main__":
    path = Path(sys.argv[1], f"{gossip.__version__}.pickle")
    path.write_bytes(pickle.dumps(examples(gossip.__version__)))
