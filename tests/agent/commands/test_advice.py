"""Printed advice fits the situation, and is safe to paste."""

import asyncio
import json
import shlex
from unittest.mock import patch

import pytest

from agent.commands.rollout.machine import RolloutMachine
from tests.agent.commands.fake_agent import Answer, member
from tests.agent.released.machines import SERVER, WEB, new_machines
from tests.support.rollouts import going_on

pytestmark = pytest.mark.slow

RUN_PROGRAM = "agent.watches.script.run_program"
ROLL_OUT = "event -batch=1 -wait=5s deploy v2"


@pytest.fixture
def machines():
    with new_machines() as made:
        made.start("w1", **WEB)
        made.start("w2", join="w1", **WEB)
        yield made


async def hang(*_, **__):
    await asyncio.sleep(60)
    return 0


@pytest.mark.parametrize(
    ("variable", "flag", "named"),
    [
        ("", "", []),
        ("west:8500", "", ["-http-addr=http://west:8500"]),
        ("west:8500", "-http-addr=", ["-http-addr=http://west:8500"]),
        ("west:8500", "-http-addr=east:8500", ["-http-addr=east:8500"]),
    ],
)
def test_the_printed_resume_reaches_the_same_agent(machines, monkeypatch, variable, flag, named):
    monkeypatch.setenv("CONSUL_HTTP_ADDR", variable)

    with patch(RUN_PROGRAM, return_value=3):
        output = machines.gossip("w1", f"{ROLL_OUT} {flag}", status=2)

    assert [word for word in shlex.split(going_on(output)) if "http-addr" in word] == named


def test_the_resume_in_json_leaves_the_agent_to_the_script(machines, monkeypatch):
    monkeypatch.setenv("CONSUL_HTTP_ADDR", "west:8500")

    with patch(RUN_PROGRAM, return_value=3):
        output = machines.gossip("w1", f"{ROLL_OUT} -format=json", status=2)

    assert "west" not in json.loads(output[output.index("{\n") :])["Resume"]


@pytest.mark.parametrize("handler", [hang, PermissionError(13, "Permission denied")])
def test_only_a_handler_that_has_started_needs_more_time(machines, handler):
    with patch(RUN_PROGRAM, side_effect=handler):
        output = machines.gossip("w1", ROLL_OUT, status=2)

    assert ("longer -wait" in output) == (handler is hang), output
    assert ("Repair the handler" in output) == (handler is not hang), output


@pytest.mark.parametrize(
    ("form", "text"),
    [("text", "Stopped: 1 unconfirmed, 1 not started."), ("json", '"State": "silent"')],
)
def test_an_early_interrupt_calls_no_working_member_silent(machines, form, text):
    receive = RolloutMachine.receive_answers

    def interrupt_once_fired(rollout, answers, now):
        if machines.ran:
            raise KeyboardInterrupt
        receive(rollout, answers, now)

    with patch.object(RolloutMachine, "receive_answers", interrupt_once_fired):
        output = machines.gossip("w1", f"{ROLL_OUT} -format={form}", status=130)

    assert text in output
    assert "w1 silent" not in output


def test_the_command_for_a_wan_member_keeps_prune(fake, gossip):
    fake.answer("/v1/agent/members", Answer.of([member("a")]), Answer.of([member("w 1.west")]))

    err = gossip("force-leave", "-prune", "w 1").err

    assert "`gossip force-leave -prune -wan 'w 1.west'`" in err


def test_the_name_of_a_saved_record_can_be_pasted(fake, gossip, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, words in (("a b", "'a b'"), ("-a", "-- -a")):
        fake.answer("/v1/agent/record", Answer(body=b"record"))
        assert gossip("record", "save", "--", name).out.endswith(f"gossip record replay {words}\n")


def test_a_wan_join_at_a_client_is_sent_to_a_server_and_not_told_to_repeat(machines):
    machines.start("s1", **SERVER, datacenter="east")

    said = machines.gossip("s1", f"join -wan {machines.ip('w1')}:8301", status=1)

    assert "the WAN port (8302) of a server" in said
    assert "repeat" not in said


def test_a_datacenter_in_capitals_gets_its_lower_case_name_suggested(machines):
    machines.start("s1", **SERVER, datacenter="west_eu")
    command, hint = "event -name=x -datacenter=WEST_EU", 'did you mean "west_eu"?'
    assert hint in machines.gossip("s1", command, status=1)

    machines.start("s2", **SERVER, datacenter="east", retry_join_wan=(machines.ip("s1"),))
    machines.until(lambda: "west_eu" in machines.get("s2", "/v1/catalog/datacenters"))
    assert hint in machines.gossip("s2", command, status=1)
