"""The how-tos about monitoring."""

import shlex

from tests.docs.howtos import ENCRYPTED, PAIR, HowTo
from tests.support.howto import receiver

RECEIVER = f"""python -c {shlex.quote(receiver("127.0.0.1"))} >posted 2>/dev/null &
before_long 30 curl -d ready http://127.0.0.1:8065/ 2>/dev/null
"""

MEMBERS = """gossip members                              # name, address and status; -detailed adds the tags
gossip members -agreement                   # do all members see the same? Exits with 2 if not
curl http://127.0.0.1:8500/v1/agent/members # Status is 1 alive, 2 leaving, 3 left or 4 failed
"""

WEBHOOK = """gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -notify=http://127.0.0.1:8065/hooks/SECRET
gossip notify -test
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -join=10.0.0.1 &
kill -9 $!
"""

HANDLER = """gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -event-handler='member-failed=cut -f1 | xargs -n1 gossip explain >>failures.txt'
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -join=10.0.0.1 &
kill -9 $!
# on 10.0.0.1, a few seconds later
cat failures.txt
"""

HOW_TOS = [
    HowTo(
        "",
        "Members",
        script=MEMBERS,
        before=PAIR,
        shows={"gossip members -agreement": "2 of 2", "curl http": '"Status":1'},
    ),
    HowTo(
        "",
        "Post to a webhook",
        script=WEBHOOK,
        before=RECEIVER,
        shows={
            "gossip notify": "delivered",
            "cat posted": '"state": "open".*two failed: its process ended.*Next: ',
        },
        after="cat posted\n",
    ),
    HowTo("", "Run a command", script=HANDLER, shows={"cat failures": "(?s)two is FAILED.*Next: "}),
    HowTo(
        "reference/diagnosis",
        "Inspect a pool",
        before=ENCRYPTED + "# on 10.0.0.3\n",
        shows={"gossip inspect": r"(?s)two +10.0.0.2:8301 +alive +yes +yes.*All is well"},
    ),
]
