"""A command with ``-retain`` is repeated at a machine that joined after it."""

import asyncio
import json
from dataclasses import dataclass, replace

import pytest

from agent.delivery.retries import Retries
from agent.delivery.witnesses import PATIENCE
from gossip.calls.reports import Reports
from gossip.consul_events import FiredEvent, decode_event, encode_event
from tests.agent.deployments.draw import draw
from tests.agent.deployments.machines import Join, Kill, Wait
from tests.agent.deployments.people import AwaitCommands, Deploy, Forget, Retry
from tests.agent.deployments.story import Step, Story, play
from tests.agent.deployments.versions import BROKEN
from tests.support.seeds import SHIFT

pytestmark = pytest.mark.slow

JOIN = Wait(2), Join("m2"), Wait(6)
RETRY = Retry("m2", "v2")


def deploy(version, to="", *, retain=True, **flags):
    return Deploy(version, to, retain, **flags), AwaitCommands()


def played(*steps, **settings):
    stage = play(Story(steps, apps=("web", "api"), check_interval=60, **settings))
    assert stage.violations == []
    return stage


def ran(stage, name="m2"):
    return [run.version for run in stage.history.runs if run.machine.name == name]


def status(stage):
    retry = stage.history.commands[-1]
    assert retry.agent == "m2"
    return retry.status


@dataclass(frozen=True)
class Fire(Step):
    """Some callers at once use the last deployment's ID at the newcomer."""

    payload: bytes
    status: int
    query: str = ""
    callers: int = 1

    async def take(self, stage):
        ident = stage.history.deployments[-1].id
        target = f"/v1/event/fire/deploy?retain&receipts=handled&id={ident}&{self.query}"
        calls = (
            stage.fleet.request("m2", "PUT", target, self.payload) for _ in range(self.callers)
        )
        for code, body in await asyncio.gather(*calls):
            assert code == self.status, body
            if code == 200:
                answer = json.loads(body)
                assert (answer["Retained"], answer["Receipts"]["Complete"]) == (True, True)


@pytest.fixture(params=["this release", "earlier release"])
def witnesses(request, monkeypatch):
    if request.param == "earlier release":
        monkeypatch.setattr(Retries, "report", lambda _self, _question, report: report)


@pytest.mark.usefixtures("witnesses")
def test_nothing_runs_twice():
    stage = played(*deploy("v2"), *JOIN, RETRY, RETRY)
    assert (status(stage), ran(stage), ran(stage, "m0")) == (0, ["v2"], ["v2"])


@pytest.mark.usefixtures("witnesses")
def test_a_replaced_event_is_refused():
    stage = played(*deploy("v2"), *deploy("v3"), *JOIN, RETRY)
    assert (status(stage), ran(stage)) == (1, ["v3"])
    assert "has been replaced" in stage.history.commands[-1].lines[0]


def test_a_forgotten_event_stays_forgotten():
    assert ran(played(*deploy("v2"), Forget("m0"), *JOIN, Fire(b"v2", 409))) == []


def test_a_failed_run_stays_failed():
    version = f"v2{BROKEN}"
    stage = played(*deploy(version), *JOIN, Retry("m2", version))
    assert (status(stage), ran(stage)) == (2, [version])


@pytest.mark.parametrize("retain", [True, False])
def test_another_payload_or_selector_is_refused(retain):
    others = Fire(b"other", 409), Fire(b"v2", 409, "where=app=web")
    played(*deploy("v1"), *deploy("v2", retain=retain), *JOIN, *others)


def test_the_id_of_a_rollout_is_refused():
    played(*deploy("v2", batch=1), *JOIN, Fire(b"v2", 409))


def test_a_selection_that_needs_more_events_now_runs_once_everywhere(monkeypatch):
    monkeypatch.setattr("agent.delivery.selection.filter_room", lambda *_: len("^m0$"))
    retry = Fire(b"v2", 200, "where=app=web")
    stage = played(*deploy("v2", "web"), *JOIN, retry, retry)
    assert (ran(stage, "m0"), ran(stage, "m1"), ran(stage)) == (["v2"], [], ["v2"])


def test_a_selection_that_outgrows_a_pattern_is_refused(monkeypatch):
    monkeypatch.setattr("agent.delivery.selection.filter_room", lambda *_: len("^m0$"))
    monkeypatch.setattr("agent.delivery.retries.MAX_PATTERN", len("^m0$|^m2$") - 1)
    played(*deploy("v2", "web"), *JOIN, Fire(b"v2", 409, "where=app=web"))


def test_two_callers_at_once_both_succeed():
    assert ran(played(*deploy("v2"), *JOIN, Fire(b"v2", 200, callers=2))) == ["v2"]


def test_an_event_for_other_machines_replaces_nothing():
    stage = played(*deploy("v2", "web"), *deploy("v3", "api"), *JOIN, RETRY)
    assert (status(stage), ran(stage)) == (0, ["v2"])


@pytest.mark.parametrize(
    "steps",
    [
        (*deploy("v3", "web"), *JOIN),
        (*deploy("v3", "web"), *JOIN, Forget("m0", "web")),
        (*JOIN, *deploy("v3", retain=False)),
    ],
)
def test_the_copy_does_not_overtake_a_newer_event(steps):
    assert ran(played(*deploy("v2"), *steps, RETRY))[-1] == "v3"


def test_the_copy_yields_to_a_retained_event_that_has_yet_to_run():
    stage = played(*deploy("v2"), *deploy("v3", "web"), Wait(2), Join("m2"), Wait(0.5), RETRY)
    assert ran(stage) == ["v3"]


def test_a_plain_handler_gets_its_first_run():
    stage = played(*deploy("v2"), Wait(2), Join("m2", handler="user"), Wait(6), RETRY)
    assert (status(stage), ran(stage)) == (0, ["v2"])


def test_an_id_that_has_left_the_logs_fires_anew(monkeypatch):
    monkeypatch.setattr("gossip.serf.event_log.entries.LINGERING", 0)
    steps = *deploy("v2"), *JOIN, Wait(90), Fire(b"v2", 200)
    stage = play(Story(steps, apps=("web", "api"), event_retention=15))
    assert ran(stage) == ran(stage, "m0") == ["v2", "v2"]


def test_a_recent_retained_event_needs_no_answer(monkeypatch):
    ask = Reports.ask

    async def ask_in_vain(self, member, question):
        if question.wants_log:
            await asyncio.Event().wait()
        return await ask(self, member, question)

    monkeypatch.setattr(Reports, "ask", ask_in_vain)
    stage = played(*deploy("v2"), *JOIN, RETRY)
    assert (status(stage), ran(stage)) == (0, ["v2"])


def test_a_silent_member_hardly_delays_a_new_event():
    stage = played(*deploy("v2"), *JOIN, Kill("m1", power=True), *deploy("v3", "web", at="m2"))
    event = stage.history.deployments[-1]
    assert status(stage) == 0
    assert stage.history.runs_of(event)[0].began_at - event.began_at < PATIENCE + 0.1


@pytest.mark.parametrize(("first", "ltime"), [(3, 3), (0, 7), (8, 7), (-1, 7), ("3", 7), (True, 7)])
def test_a_copy_can_only_claim_an_earlier_time(first, ltime):
    event = FiredEvent("5f0c1a52-7d3e-4b8a-9c61-2e4f6a8b0d13", "deploy")
    assert decode_event(encode_event(event, first_ltime=first), 7).ltime == ltime


# The search


@pytest.mark.parametrize("seed", range(1, 5))
def test_the_round_leaves_the_other_steps_of_a_seed_alone(seed):
    plain, story = draw(seed), draw(seed, ["retry"])
    assert replace(story, steps=story.steps[: len(plain.steps)]) == plain


@pytest.mark.search(seed=[2])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", [2, 5, 7])
def test_seeds_break_no_rule(seed):
    stage = play(draw(seed, ["retry"]))
    assert stage.violations == []
    assert (
        SHIFT or stage.covered["Retry"]
    )  # in other stories, the event may expire before its retry


def test_a_seed_finds_an_agent_that_asks_nobody(monkeypatch):
    monkeypatch.setattr(Retries, "_witnesses", lambda *_: [])
    assert play(draw(5, ["retry"])).violations[0].startswith("E11")
