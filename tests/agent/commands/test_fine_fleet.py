"""``gossip event`` raises no doubts about a fleet that is fine, and quotes payloads."""

import base64
from contextlib import nullcontext

import pytest

from agent.commands.support.payloads import MAX_SHORT, quoted_payload
from tests.agent.http.api.test_retained import no_waits  # noqa: F401
from tests.agent.monitoring.test_headline import command
from tests.support.agents import running
from tests.support.firing import fire
from tests.support.invented import invented

pytestmark = pytest.mark.slow

WEB = {"app": "web", "vsn": "2"}


@pytest.mark.parametrize(
    ("payload", "shown"),
    [
        (b"broken\n", '"broken"'),
        (b"", ""),
        (b"\x1b[2J", '"base64:G1sySg=="'),
        (b"x" * 100, f'"{"x" * (MAX_SHORT - 3)}..."'),
    ],
)
def test_a_quoted_payload_is_short_and_printable(payload, shown):
    assert quoted_payload(base64.b64encode(payload).decode()) == shown


@pytest.mark.parametrize("flags", [[], ["-wait=5s"]])
async def test_a_retired_member_is_addressed_but_not_called_away(flags, capsys, monkeypatch):
    async with invented(tags={"app": "web"}) as (agent, others):
        agent.agent.cluster.node.past.note_contact()  # as at the join of a real member
        others.join("retired", tags=WEB)
        others.leave("retired")
        monkeypatch.setattr(agent.agent.lan.absences, "is_retired", "retired".__eq__)
        assert await command(agent, "event", *flags, "-where=app=web", "x") == 0
        output = capsys.readouterr().out
        assert ("1 member is selected." in output, "retired" in output) == (True, False)

        assert await command(agent, "event", *flags, "-member=retired", "x") == 2
        output = capsys.readouterr().out
        assert ("Retired: retired" in output, "on return" in output) == (True, False)

        others.join("rebooting", tags=WEB)
        others.leave("rebooting")
        assert await command(agent, "event", *flags, "-where=app=web", "x") == 0
        assert "on return: rebooting\n" in capsys.readouterr().out
        answer = await fire(agent, "x?where=app=web")

    assert answer["NodeFilter"] == "^(?:one|rebooting|retired)$"
    assert answer["Selection"]["Away"] == ["rebooting", "retired"]
    assert answer["Selection"]["Retired"] == ["retired"]


@pytest.mark.parametrize("flags", [[], ["-batch=1", "-dry-run"]])
async def test_only_another_retained_payload_gets_a_warning(flags, capsys, caplog, monkeypatch):
    monkeypatch.setattr("agent.commands.rollout.Interrupts", nullcontext)  # it runs in a thread

    async def warns(payload):
        assert await command(agent, "event", *flags, "deploy", payload) == 0
        return "not retained" in capsys.readouterr().err

    async with running() as agent:
        await fire(agent, "deploy?retain", b"v18")
        assert not await warns("v18")
        assert "without retain" not in caplog.text
        assert await warns("v19")

        await fire(agent, "deploy?retain&member=one", b"v19")
        assert await warns("v18")
        assert await warns("v19")


async def test_forgetting_quotes_the_payload(capsys):
    async with running() as agent:
        await fire(agent, "deploy?retain", b"nothing\n")
        assert await command(agent, "event", "-forget", "deploy") == 0
    assert capsys.readouterr().out == 'Forgotten: deploy "nothing"\n'
