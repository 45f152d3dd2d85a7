"""The how-tos about events and deployments. Capitals name the scripts that no page shows."""

import shlex

from tests.docs.howtos import ONE, HowTo
from tests.support.pages import blocks, page, section

FIRE = """\
curl -X PUT -d v2 http://127.0.0.1:8500/v1/event/fire/deploy    # the body is the payload
curl 'http://127.0.0.1:8500/v1/event/list?name=deploy&pretty'   # at any agent
gossip event deploy v3                                          # the same with commands
gossip events
"""

FILTERS = """\
gossip event -member=web-1 restart                                # by name
gossip event -where=dc=dc1 reload                                 # by tag
curl -X PUT 'http://127.0.0.1:8500/v1/event/fire/vacuum?where=dc=dc1&member=web-1'
curl -X PUT 'http://127.0.0.1:8500/v1/event/fire/backup?where=app=db'
gossip events                                                     # on web-1: no backup
"""

FOLLOW = """\
gossip events -follow -name=deploy                            # the list, then each new event
curl -N 'http://127.0.0.1:8500/v1/event/stream?name=deploy'   # new events, as server-sent events
"""

BLOCKING = """\
index=$(curl -s -o /dev/null -w '%header{x-consul-index}' 'http://127.0.0.1:8500/v1/event/list?name=deploy')
curl "http://127.0.0.1:8500/v1/event/list?name=deploy&index=$index&wait=2s"
"""

HANDLER = """\
gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -event-handler='user:deploy=echo $SERF_USER_EVENT $(cat) >>deployed'
gossip event deploy v2
cat deployed
"""

FEED = """\
gossip events -after=oldest                             # or a cursor, or now; stderr ends with the cursor to resume from
curl 'http://127.0.0.1:8500/v1/event/feed?pretty'       # then ?after=CURSOR&wait=5m
"""

REMOTE = """\
gossip init -dir=web-1 -node=web-1 -bind=10.0.0.1 -datacenter=prod -ci=deploy
gossip agent -config-dir=web-1
# on 10.0.0.9: with copies of ca.pem and ci.token, which are in web-1/ci
curl --cacert ca.pem -H "X-Consul-Token: $(cat ci.token)" -X PUT -d v2 https://10.0.0.1:8501/v1/event/fire/deploy
export CONSUL_HTTP_ADDR=https://10.0.0.1:8501 CONSUL_CACERT=ca.pem CONSUL_HTTP_TOKEN_FILE=ci.token
gossip event deploy v3    # the same with commands
gossip events
"""

ONE_MEMBER = """\
gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -tag=app=web -event-handler='latest:deploy=cat >installed-version'
gossip event -where=app=web -handled deploy v2
cat installed-version
"""

ROLL_BACK = """\
gossip event -where=app=web -retain -batch=2 -wait=5m deploy v1
gossip receipts -where=app=web -expect=v1 deploy
"""

RETAIN = """\
gossip agent -node=web-1 -bind=10.0.0.1 -data-dir=/var/lib/gossip -tag=app=web -event-handler='latest:deploy=cat >version-1'
gossip event -retain -where=app=web -batch=2 deploy v2
gossip events -retained
# on 10.0.0.2: a new machine, at any later time
gossip agent -node=web-2 -bind=10.0.0.2 -data-dir=/var/lib/gossip -tag=app=web -event-handler='latest:deploy=cat >version-2' -retry-join=10.0.0.1
until gossip receipts deploy; do sleep 1; done
"""

SIZES = """
fire() { head -c $2 /dev/zero | curl -X PUT --data-binary @- http://127.0.0.1:8500/v1/event/fire/$1; }
fire deploy 404; fire deploy?serf 476
if fire deploy 405 || fire deploy?serf 477; then exit 1; fi
echo
"""

THREE_NODES = """\
gossip agent -node=node1 -bind=10.0.0.1 -data-dir=/var/lib/gossip -tag=app=web
# on 10.0.0.2
gossip agent -node=node2 -bind=10.0.0.2 -data-dir=/var/lib/gossip -tag=app=web -join=10.0.0.1
# on 10.0.0.3
gossip agent -node=node3 -bind=10.0.0.3 -data-dir=/var/lib/gossip -tag=app=web -join=10.0.0.1
# on 10.0.0.1
before_long 60 at_least 3 127.0.0.1:8500
"""

WEB_SERVERS = """\
echo 'read v; if [ $v$SERF_SELF_NAME = v3web-2 -a ! -e repaired ]; then echo migration failed >&2; exit 3; fi' >deploy-web
gossip agent -node=web-1 -bind=10.0.0.1 -data-dir=/var/lib/gossip -tag=app=web -event-handler='latest:deploy=sh deploy-web'
# on 10.0.0.2
gossip agent -node=web-2 -bind=10.0.0.2 -data-dir=/var/lib/gossip -tag=app=web -event-handler='latest:deploy=sh deploy-web' -retry-join=10.0.0.1
# on 10.0.0.3
gossip agent -node=web-3 -bind=10.0.0.3 -data-dir=/var/lib/gossip -tag=app=web -event-handler='latest:deploy=sh deploy-web' -retry-join=10.0.0.1
# on 10.0.0.1
before_long 60 at_least 3 127.0.0.1:8500
"""


def events_guide(heading: str) -> list[str]:
    return blocks("sh", section("guide/events", heading))


def expect(pattern: str, command: str) -> str:
    """Run a command once, and check its output. Unlike `shows`, this tells equal commands apart."""
    return f"once shows {shlex.quote(pattern)} {shlex.quote(command.strip())}\n"


def reading_the_feed() -> str:
    """The guide's two requests, with an event between them that only the second one returns."""
    first, second = events_guide("Never miss an event")
    return (
        "gossip event -wait=30s greeting hi\n"
        + expect('"Payload": "aGk="', first)
        + f"cursor=$({first.strip()} | grep Cursor | tail -1 | cut -d'\"' -f4)\n"
        + "gossip event greeting again\n"
        + expect(r"(?s)\A(?!.*aGk=).*YWdhaW4=", second.replace("CURSOR", "'$cursor'"))
    )


def consuming() -> str:
    """The guide's consumer, whose event is running until the acknowledgement."""
    create, acknowledge, remove = events_guide("Acknowledge events")
    *setup, read = create.splitlines()
    listing, delete = remove.splitlines()
    return (
        "".join(f"{line}\n" for line in setup)
        + expect('"Payload": "Y2FydA=="', read)
        + expect("running", "! gossip receipts drop")
        + f"cursor=$({read} | grep Cursor | tail -1 | cut -d'\"' -f4)\n"
        + acknowledge.replace("CURSOR", "'$cursor'")
        + expect("handled", "gossip receipts drop")
        + expect('"Backlog": 0', listing)
        + f"{delete}\n"
    )


def waiting_for_an_event() -> str:
    """The guide's blocking query, which must time out at first, and then return a later event."""
    first, second = events_guide("Wait for the next event")[0].splitlines()
    blocking = second.replace("INDEX", "'$index'")
    return (
        f"index=$({first} | grep -i ^X-Consul-Index | tr -dc 0-9)\n"
        f"{blocking} >woken & waiting=$!\n"
        + expect("timed out", f"! {blocking} --max-time 1")
        + "gossip event greeting later\nwait $waiting\n"
        + expect("aGk=.*bGF0ZXI=", "cat woken")
    )


def reading_the_configuration() -> str:
    """The guide's blocking query for retained events, which only a change for this agent ends."""
    retain, first, second = events_guide("Read the current configuration")[0].splitlines()
    blocking = second.replace("INDEX", "'$index'")
    return (
        f"{retain}\n"
        + expect("blue", first)
        + f"index=$({first} | grep -i ^X-Consul-Index | tr -dc 0-9)\n"
        f"{blocking} >woken & waiting=$!\n"
        "curl -X PUT -d red 'http://127.0.0.1:8500/v1/event/fire/color?retain&where=app=db'\n"
        "gossip event -retain -where=app=web color green\nwait $waiting\n"
        + expect("green", "cat woken")
    )


def filtering() -> str:
    """The guide's filters. An event for all follows, so that each list is complete when read."""
    lists = {1: "flush restock restart reload", 2: "flush reload", 3: "reload"}
    script = "".join(events_guide("Filters")) + "gossip event last\n"
    for number, names in lists.items():
        script += (
            f"# on 10.0.0.{number}\n"
            "before_long 60 shows last 'curl http://127.0.0.1:8500/v1/event/list'\n"
        )
        script += expect(f"^Name {names} last", "gossip events | awk '{print $3}' | xargs")
    return script


def deploying() -> str:
    """All commands of guide/deploy. Only the 30 s for which each batch must be healthy are cut."""
    text = page("guide/deploy").replace("-healthy=30s", "-healthy=100ms")
    good, confirm, bad, look, back, at_once, repair, canary, retained, forget = blocks("sh", text)
    failure = "web-2 failed, exit 3: migration failed.*Stopped: 1 handled, 1 failed, 1 not started"
    retry = "$(sed -n 's/^To run the failed handlers again: //p' stopped)"
    return "".join(
        [
            expect("(?s)Retained: new machines.*Done: 3 handled", good),
            expect("v2 +handled +web-1, web-2, web-3", confirm),
            expect(f"(?s){failure}", f"! {bad}"),
            expect("(?s)v3 +failed +web-2.*Retained for -where=app=web: v2", f"! {look}"),
            expect("(?s)Done: 3 handled.*v2 +handled +web-1, web-2, web-3", back),
            expect("3 handled", at_once),
            expect("-where=app=web  v2", retained),
            f"! {bad.strip()} >stopped 2>&1\ntouch repaired\n",
            expect("1 handled", repair),
            expect("(?s)Retained: new.*Done: 3 handled", "$(sed -n 's/^To resume: //p' stopped)"),
            f"rm repaired\n! {bad.strip()} >stopped 2>&1\ntouch repaired\n",
            expect("(?s)retry 1 of 1  web-2 handled.*Retained: new.*Done: 3 handled", retry),
            expect("Done: 1 handled", canary),
            expect('Forgotten: deploy "v3"', forget),
        ]
    )


HOW_TOS = [
    HowTo(
        "",
        "The guide to events",
        script="".join(events_guide("Fire and list") + events_guide("Filters")),
        before="gossip agent -node=node1 -bind=10.0.0.1 -data-dir=/var/lib/gossip -tag=app=web\n",
        shows={
            "curl 'http://127.0.0.1:8500/v1/event/list?name=greeting": '"Payload": "aGk="',
            "echo aGk=": "hi",
            "gossip events -name": "(?s)greeting +hi.*greeting +again",
            "gossip events -time": r"(?s)\A(?!.*backup).*restart.*reload",
        },
        after="gossip events -time\n"
        + reading_the_feed()
        + waiting_for_an_event()
        + reading_the_configuration(),
    ),
    HowTo("", "The guide to filters", script=filtering(), before=THREE_NODES),
    HowTo(
        "",
        "The guide to handlers",
        script="".join(events_guide("Run a handler")),
        shows={"gossip event": "1 handled", "cat greetings": "hello"},
    ),
    HowTo("", "The guide to deployments", script=deploying(), before=WEB_SERVERS),
    HowTo(
        "",
        "Fire and list",
        script=FIRE,
        before=ONE,
        shows={"curl 'http": '"Payload": "djI="', "gossip events": "(?s)deploy +v2.*deploy +v3"},
        after=SIZES,
    ),
    HowTo(
        "",
        "Filters",
        script=FILTERS,
        before=ONE.replace("one", "web-1"),
        shows={"gossip events": r"(?s)\A(?!.*backup).*restart.*vacuum"},
    ),
    HowTo(
        "",
        "Follow",
        script=FOLLOW + events_guide("Follow")[0],
        before=ONE,
        follows=True,
        # A stream has only the events after its start, which it marks with a comment.
        after="before_long 30 test -s followed-1\nbefore_long 30 test -s followed-2\n"
        "gossip event deploy v2\ngossip event greeting again\n"
        "cat followed-0\ncat followed-1\ncat followed-2\n",
        shows={
            "cat followed-0": "deploy +v2",
            "cat followed-1": 'data: .*"Payload":"djI="',
            "cat followed-2": 'data: .*"Payload":"YWdhaW4="',
        },
    ),
    HowTo(
        "",
        "Blocking queries and the feed",
        script=BLOCKING + FEED,
        before=ONE + "gossip event deploy v2\n",
        shows={
            'curl "http': "djI=",
            "gossip events": "deploy +v2",
            "curl 'http": '"Payload": "djI="',
        },
        after='test -n "$index"\n',
    ),
    HowTo("", "Handlers", script=HANDLER, shows={"cat deployed": "deploy v2"}),
    HowTo("", "The guide to consumers", script=consuming(), before=ONE),
    HowTo(
        "",
        "Deploy to one member, and roll back",
        script=ROLL_BACK,
        before=ONE_MEMBER + "gossip event -member=one -handled deploy v3\n"
        "gossip event -where=app=web -retain -batch=2 deploy v3\n",
        shows={
            "gossip event -where=app=web -handled": "1 handled",
            "cat installed-version": "v2",
            "gossip receipts": "(?s)v1 +handled.*Retained for -where=app=web: v1",
            "gossip history": 'deploy "v3": finished',
        },
        after="grep -x v1 installed-version\ngossip history\n",
    ),
    HowTo(
        "",
        "Fire from another machine",
        script=REMOTE
        + events_guide("Fire from another machine")[0].replace("deploy.example.com", "10.0.0.1"),
        before="ln -s web-1/ci/ca.pem web-1/ci/ci.token .\nexport no_proxy='*'\n",
        shows={"gossip events": "(?s)deploy +v2.*deploy +v3", "! gossip": "Permission denied"},
        after="unset CONSUL_HTTP_TOKEN_FILE\n! gossip event deploy v4\ntest -S web-1/data/http.sock\n",
    ),
    HowTo(
        "",
        "Give new machines the current version",
        script=RETAIN,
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
