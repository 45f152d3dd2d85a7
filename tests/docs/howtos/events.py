"""The how-tos about events and deployments."""

import shlex

from tests.docs.howtos import ONE, HowTo
from tests.support.pages import blocks, section

(CONSUMER,) = blocks("python", section("events", "Read every event"))

SIZES = """
fire() { head -c $2 /dev/zero | curl -X PUT --data-binary @- http://127.0.0.1:8500/v1/event/fire/$1; }
fire deploy 404; fire deploy?serf 476
if fire deploy 405 || fire deploy?serf 477; then exit 1; fi
echo
"""

HOW_TOS = [
    HowTo(
        "events",
        "Fire and list",
        before=ONE,
        shows={"curl 'http": '"Payload": "djI="', "gossip events": "(?s)deploy +v2.*deploy +v3"},
        after=SIZES,
    ),
    HowTo(
        "events",
        "Filters",
        before=ONE.replace("one", "web-1"),
        shows={"gossip events": r"(?s)\A(?!.*backup).*restart.*vacuum"},
    ),
    HowTo(
        "events",
        "Follow",
        before=ONE,
        follows=True,
        # A stream has only the events after its start, which it marks with a comment.
        after="before_long 30 test -s followed-1\ngossip event deploy v2\n"
        "cat followed-0\ncat followed-1\n",
        shows={"cat followed-0": "deploy +v2", "cat followed-1": 'data: .*"Payload":"djI="'},
    ),
    HowTo(
        "events",
        "Blocking queries",
        before=ONE + "gossip event deploy v2\n",
        shows={'curl "http': "djI="},
        after='test -n "$index"\n',
    ),
    HowTo("events", "Handlers", shows={"cat deployed": "deploy v2"}),
    HowTo(
        "events",
        "Read every event",
        before=ONE + "gossip event deploy v2\n",
        shows={"gossip events": "deploy +v2", "curl": '"Payload": "djI="'},
    ),
    HowTo(
        "events",
        "Read every event",
        1,
        before=f"{ONE}gossip event deploy v1\nprintf %s {shlex.quote(CONSUMER)} >consume.py\n",
        follows=True,
        after="gossip event deploy v2\nbefore_long 30 grep -q v2 followed-0\n"
        "before_long 30 test -s cursor\ncat followed-0\n",
        shows={"cat followed-0": r"deploy b'v1'\ndeploy b'v2'"},
    ),
    HowTo(
        "receipts",
        "Set it up",
        shows={"gossip event": "1 handled", "cat installed-version": "v2"},
    ),
    HowTo(
        "receipts",
        "Roll back",
        before=blocks("sh", section("receipts", "Set it up"))[0]
        + "gossip event -member=one -handled deploy v3\n"
        "gossip event -where=app=web -retain -batch=2 deploy v3\n",
        shows={
            "gossip receipts": "(?s)v1 +handled.*Retained for -where=app=web: v1",
            "gossip history": 'deploy "v3": finished',
        },
        after="grep -x v1 installed-version\ngossip history\n",
    ),
    HowTo(
        "events",
        "Fire from another machine",
        before="ln -s web-1/ci/ca.pem web-1/ci/ci.token .\nexport no_proxy='*'\n",
        shows={"gossip events": "(?s)deploy +v2.*deploy +v3", "! gossip": "Permission denied"},
        after="unset CONSUL_HTTP_TOKEN_FILE\n! gossip event deploy v4\ntest -S web-1/data/http.sock\n",
    ),
    HowTo(
        "retained-events",
        "Give new machines the current version",
        shows={
            "gossip event -retain": "Retained: new machines",
            "gossip events": "-where=app=web  v2",
            "gossip receipts": "web-1, web-2",
            "gossip event deploy": 'will get the retained "v2"',
            "! gossip event -forget": "are: -where=app=web",
            "gossip event -forget": 'Forgotten: deploy "v2"',
        },
        after="gossip receipts deploy\ngossip event deploy v3\n! gossip event -forget deploy\n"
        "gossip event -forget -where=app=web deploy\n",
    ),
]
