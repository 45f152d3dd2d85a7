"""The how-tos about monitoring."""

import shlex

from tests.docs.howtos import ENCRYPTED, PAIR, HowTo
from tests.support.howto import receiver

RECEIVER = f"""python -c {shlex.quote(receiver("127.0.0.1"))} >posted 2>/dev/null &
before_long 30 curl -d ready http://127.0.0.1:8065/ 2>/dev/null
"""

HOW_TOS = [
    HowTo(
        "monitoring",
        "Members",
        before=PAIR,
        shows={"gossip members -agreement": "2 of 2", "curl http": '"Status":1'},
    ),
    HowTo(
        "notifications",
        "Post to a webhook",
        before=RECEIVER,
        shows={
            "gossip notify": "delivered",
            "cat posted": '"state": "open".*two failed: its process ended.*Next: ',
        },
        after="cat posted\n",
    ),
    HowTo("notifications", "Run a command", shows={"cat failures": "(?s)two is FAILED.*Next: "}),
    HowTo(
        "inspect",
        "Check a pool",
        before=ENCRYPTED + "# on 10.0.0.3\n",
        shows={"gossip inspect": r"(?s)two +10.0.0.2:8301 +alive +yes +yes.*All is well"},
    ),
]
