"""An invitation in place of an address, and a token in a mistyped URL, reach no log and no error."""

import io
import json
import logging

import pytest

from agent.cli import main
from agent.commands.setup.invitation import Invitation
from agent.logs.lines import LogHandler
from agent.logs.masking import hide_stray_secrets
from gossip import Cluster, Config, GossipError
from tests.support.agents import running
from tests.support.every_route import requests
from tests.support.forwarding import KEY, server

pytestmark = pytest.mark.slow

SECRET = "hush+hush"
INVITATION = Invitation("dc1", "a2tra2tra2tra2tra2traw==", ("192.0.2.1:8301",)).encode()
BODY = INVITATION.split(".")[1][:20]
ADVICE = "gossip init -invitation"
SLIPS = (
    "?Token={}",
    "??token={}",
    "?tokne={}",
    "?token:{}",
    "?stale&amp;token={}",
    "&token={}",
    "&access_token={}",
    ";token={}",
    "%3Ftoken%3D{}",
    "%253Ftoken%253D{}",
    "?token%3D{}",
    "?token%253D{}",
    "?dc=dc1?token={}",
    "?dc=dc1%26token%3D{}",
    "?cas=1;token={}",
    "?max_stale=1s;token={}",
    "?relay-factor=1;token={}",
    "?enable=true;token={}",
    "?loglevel=info;token={}",
    "?after=oldest;token={}",
    "?filter=Name;token={}",
)


@pytest.fixture
def log(caplog):
    """The lines of the agent's own log handler."""
    caplog.set_level(logging.DEBUG)
    stream = io.StringIO()
    handler = LogHandler(stream)
    handler.set_level("DEBUG")
    handler.open(())
    logging.getLogger().addHandler(handler)
    yield stream.getvalue
    logging.getLogger().removeHandler(handler)


@pytest.mark.virtual_time
async def test_no_route_repeats_a_token_of_a_mistyped_url(log):
    endless = ("/monitor", "/stream", "/leave")
    async with server("one", "dc1", KEY, bootstrap=True) as one:
        for route, method, path in requests(one, ["web"]):
            for slip in () if route.path.endswith(endless) else SLIPS:
                target = path + slip.format(SECRET)
                answer = await one.ask(method, target, seconds=100)
                said = answer.headers.get("x-gossip-warning", "")
                if answer.status >= 400:
                    said += answer.text
                elif answer.text.startswith("{"):
                    said += str([answer.json.get(key) for key in ("Warning", "Problem", "Reason")])
                assert "hush" not in said, target

    assert 'url="/v1/agent/self?Token=<hidden>"' in log()
    assert [line for line in log().splitlines() if "hush" in line] == []


@pytest.mark.parametrize(
    "target",
    [
        "event/fire/deploy&token=",
        "event/fire/deploy%3FToken%3D",
        "event/fire/deploy&X-Consul-Token=",
        "event/fire/deploy%2526token%253D",
        "event/fire/deploy?node=a?token=",
        "agent/query/disk;token=",
    ],
)
async def test_a_token_in_a_name_or_a_selector_is_not_sent_to_the_pool(target):
    async with running("one") as one:
        answer = await one.put(f"/v1/{target}{SECRET}")
        assert (answer.status, "hush" in answer.text) == (400, False)
        assert (await one.get("/v1/event/list")).json == []


async def test_another_word_that_ends_in_token_is_fired():
    async with running("one") as one:
        assert (await one.put("/v1/event/fire/rotate;api-token=next")).status == 200


async def test_a_token_in_a_path_without_its_version_is_not_logged(log):
    async with running("one") as one:
        await one.get(f"/acl/info/{SECRET}")
    assert ("acl/info" in log(), "hush" in log()) == (True, False)


def test_an_invitation_as_the_agents_address_is_not_quoted(capsys):
    assert main(["members", f"-http-addr={INVITATION}"]) == 1
    assert BODY.lower() not in capsys.readouterr().err.lower()


@pytest.mark.parametrize(
    "text",
    [
        "use -token=-",
        "fired token_name=ci",
        'url="/x?token=<hidden>&dc=a" status=200',
        "lock lost: fencing_token=17 is older than 18",
        "forget it with -where=has_token=yes",
    ],
)
def test_other_mentions_of_tokens_stay(text):
    assert hide_stray_secrets(text) == text


@pytest.mark.parametrize("slip", ["?token=", "/?tokne=", "/&Token=", "/;token=", "/%3Ftoken%3D"])
def test_a_command_does_not_quote_a_token_in_the_agents_address(capsys, ports, slip):
    assert main(["members", f"-http-addr=http://127.0.0.1:{ports.take()}{slip}{SECRET}"]) == 1
    error = capsys.readouterr().err
    assert ("127.0.0.1" in error, "hush" in error) == (True, False)


@pytest.mark.parametrize(
    "line",
    [
        "join {}",
        "join -format=json -wan {}",
        "inspect {}",
        *(f"agent -dev -{flag}={{}}" for flag in ("join", "retry-join", "retry-join-wan")),
        "agent -dev -retry-join=dnssrv+{}",
        "validate agent.json",
    ],
)
def test_a_command_refuses_an_invitation_as_an_address(capsys, tmp_path, monkeypatch, ports, line):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CONSUL_HTTP_ADDR", f"127.0.0.1:{ports.take()}")
    (tmp_path / "agent.json").write_text(json.dumps({"retry_join": [INVITATION]}))

    assert main(line.format(INVITATION).split()) != 0

    output = "".join(capsys.readouterr())
    assert (ADVICE in output, BODY in output) == (True, False)


@pytest.mark.parametrize("line", ["{}", "agent {}", "agent -dev -discover={}"])
def test_no_other_error_of_a_command_quotes_an_invitation(capsys, line):
    assert main(line.format(INVITATION).split()) != 0
    assert BODY not in "".join(capsys.readouterr())


async def test_the_join_route_does_not_quote_an_invitation(caplog):
    caplog.set_level(logging.DEBUG)
    async with running() as one:
        answer = await one.put(f"/v1/agent/join/{INVITATION}")

    assert (answer.status, ADVICE in answer.text) == (500, True)
    assert BODY not in answer.text + caplog.text


@pytest.mark.parametrize("method", ["join", "retry_join"])
@pytest.mark.parametrize(
    "given", [[INVITATION], INVITATION, (INVITATION, 7946), [f"a/{INVITATION}"]]
)
async def test_the_library_does_not_quote_an_invitation(caplog, method, given):
    caplog.set_level(logging.DEBUG)
    async with Cluster(Config(name="one", bind="127.0.0.1", port=0)) as cluster:
        with pytest.raises(GossipError, match=ADVICE) as raised:
            await getattr(cluster, method)(given)

    assert BODY not in str(raised.value) + caplog.text
