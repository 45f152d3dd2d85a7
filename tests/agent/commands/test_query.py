"""``gossip query`` against real agents, also one of the previous release."""

import json

import pytest

from simulations.local.agent import LocalAgent
from simulations.local.ports import Ports
from simulations.local.wait import eventually
from tests.support.clients import ours
from tests.support.prerequisites import require_release

SETTINGS = {
    "event_handlers": [
        "query:fails=echo private >&2; exit 3",
        "query:killed=kill -9 $$",
        "query:large=head -c 2000 /dev/zero",
        "query:huge=head -c 20000 /dev/zero",
    ],
    "watches": [
        {"type": "query", "name": "missing", "args": ["/no/such/program"]},
        {"type": "query", "name": "hangs", "args": ["sleep", "100"], "timeout": "100ms"},
    ],
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("argv", "text"),
    [
        ("fails", "Problem on 'one': the handler failed with exit status 3\n"),
        ("killed", "Problem on 'one': the handler failed with signal 9\n"),
        ("large", "Problem on 'one': the answer is too large\n"),
        ("huge", "Problem on 'one': the answer is too large\n"),
        ("missing", "Problem on 'one': the handler could not start\n"),
        ("hangs", "Problem on 'one': the handler timed out\n"),
        ("other", "Query 'other' is not complete: no member has a handler\n"),
        ("-tag=dc=dc2 -tag=dc=dc1 fails", "Query 'fails' is not complete: no member matches\n"),
    ],
)
def test_a_query_that_does_not_succeed_says_why(server, gossip, argv, text):
    code, out, err = gossip("query", "-timeout=60s", *argv.split())

    assert code == 2
    assert text in out + err
    assert "private" not in out + err


@pytest.mark.system
async def test_a_pool_with_the_previous_release(tmp_path, tmp_path_factory, gossip):
    handlers = "-event-handler=query:wipe=echo wiped", "-event-handler=query:fails=exit 3"

    def ask(agent, *argv):
        code, out, err = gossip("query", f"-http-addr={agent.url}", "-format=json", *argv)
        replies = json.loads(out)["Replies"] if out else []
        return code, sorted(one["From"] for one in replies if one["Type"] != "ack"), err

    with Ports() as ports:
        new = ours("new", tmp_path, ports, "-tag=env=prod", "-tag=tier=web", *handlers)
        join = f"-join=127.0.0.1:{new.gossip[1]}"
        old = LocalAgent(
            "old",
            require_release("a24b55a", tmp_path_factory),
            http_port=ports.take(),
            gossip_port=ports.take(),
            folder=tmp_path / "old",
            arguments=[
                f"-config-file={tmp_path / 'shared.json'}",
                "-tag=env=test",
                "-tag=tier=web",
                join,
                *handlers,
            ],
        )

        async def joined():
            return len((await new.call("GET", "/v1/agent/members")).json()) == 2

        try:
            for agent in (new, old):
                await agent.start()
                await agent.ready()
            await eventually(joined, within=30, what="both members")

            assert ask(new, "-tag=env=test", "-tag=tier=web", "wipe") == (0, ["old"], "")
            assert ask(new, "-tag=env=prod", "-tag=env=.", "wipe") == (0, ["new"], "")
            assert ask(new, "-node=new", "-node=old", "wipe") == (0, ["new", "old"], "")
            assert ask(new, "fails")[:2] == (2, [])
            assert ask(old, "fails") == (0, [], "")
            assert ask(old, "-tag=env=prod", "-node=new", "wipe") == (0, ["new"], "")
            for several in (["-tag=tier=web", "-tag=env=test"], ["-node=new", "-node=old"]):
                code, answers, err = ask(old, *several, "wipe")
                assert (code, answers) == (1, [])
                assert "nothing was sent" in err
        finally:
            await old.process.close()
            await new.process.close()
