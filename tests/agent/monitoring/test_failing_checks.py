"""Where a reader meets an unhealthy member: overview, metric, ``explain`` and ``top``."""

import asyncio
import json
from contextlib import asynccontextmanager
from urllib.parse import quote

import pytest

from agent.cli import main
from agent.commands.support.client import Client
from agent.commands.top.frames import RED, screen
from agent.commands.top.model import Model
from agent.commands.top.source import Source
from agent.config.http_tokens import HttpToken
from agent.model.fail_tag import FAIL_TAG
from agent.monitoring import inquiries
from agent.monitoring.metrics import sources
from gossip.calls.reports import REPORT_QUERY
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import CriticalCheck, FailingCheck, PastTrouble, Rollout, Run
from tests.support.agents import eventually, running
from tests.support.handlers import handling
from tests.support.metrics import JSON, scrape

pytestmark = pytest.mark.slow

EXPLAIN = "/v1/agent/members/two/explain"
OUTPUT = "SECRET \x1b[2J\ninactive\n"


def token(name, **readable):
    rules = " ".join(
        f'{kind} "{prefix}" {{ policy = "read" }}' for kind, prefix in readable.items()
    )
    return HttpToken(name, f"secret-of-the-token-{name}", rules)


CI = token("ci", event="deploy", node="", service="")
OWN_AGENT = token("own-agent", agent="one", node="", service="")
NO_SERVICE = token("no-service", agent="", node="")
NO_NODE = token("no-node", agent="", node="one")
OPERATOR = token("operator", agent="two", node="two", service="shop")
TOKENS = (CI, OWN_AGENT, NO_SERVICE, NO_NODE, OPERATOR)


@asynccontextmanager
async def pair(**settings):
    """Yield two agents. The second has a service with a passing check."""
    async with running(http_tokens=TOKENS) as one, running("two", **settings) as two:
        await one.agent.join(two.gossip)
        check = {"CheckID": "web", "Name": "web", "TTL": "1h", "Status": "passing"}
        service = json.dumps({"Name": "shop", "Check": check}).encode()
        await two.put("/v1/agent/service/register", service)
        yield one, two


async def fail(agent):
    await agent.put(f"/v1/agent/check/fail/web?note={quote(OUTPUT)}")


async def announce(two, *observers):
    """Set the tag without the delay. The tests of incidents cover the way there."""
    await two.agent.cluster.set_tags(
        {**two.agent.cluster.local_member().tags, FAIL_TAG: f"unhealthy:{12 * 'a'}"}
    )
    for agent in (two, *observers):
        await eventually(lambda agent=agent: "two" in agent.agent.unhealthy.names)


async def read(agent, path, reader=None):
    answer = await agent.get(f"{path}?wait=5s&token={reader.secret if reader else ''}")
    assert answer.status == 200, answer.text
    return answer.json


async def printed(agent, capsys):
    assert (
        await asyncio.to_thread(main, ["explain", f"-http-addr=127.0.0.1:{agent.port}", "two"]) == 0
    )
    return capsys.readouterr().out


def answer_with(agent, **fields):
    """Change an agent's reports, and return the list that collects the questions."""
    questions = []

    def source(question, report):
        questions.append(question)
        return report._replace(**fields)

    agent.agent.cluster.internals.reports.sources.append(source)
    return questions


async def test_overview_and_metric_name_an_unhealthy_member_without_asking_it(monkeypatch):
    async with pair() as (one, two):
        questions = answer_with(two)
        assert (await read(one, "/v1/agent/overview"))["Unhealthy"] == []
        await fail(two)
        await announce(two, one)

        seen = await read(one, "/v1/agent/overview")
        assert (seen["State"], seen["Headline"]) == ("critical", "two is unhealthy")
        own = await read(two, "/v1/agent/overview")
        assert (own["Headline"], own["More"]) == ("1 check is critical: shop on two", 0)
        assert seen["Unhealthy"] == own["Unhealthy"] == ["two"]
        hidden = await read(one, "/v1/agent/overview", NO_NODE)
        assert (hidden["Unhealthy"], "two" in str(hidden)) == ([], False)

        named, rest = (f'gossip_unhealthy_members{{member="{name}"}}' for name in ("two", ""))
        values = await scrape(one)
        assert (values[named], values[rest]) == (1, 0)
        values = await scrape(one, NO_NODE.secret)
        assert (named in values, values[rest]) == (False, 1)
        gauges = (await read(one, JSON, NO_NODE))["Gauges"]
        assert [row["Value"] for row in gauges if "unhealthy" in row["Name"]] == [1]
        monkeypatch.setattr(sources, "MAX_UNHEALTHY", 0)
        values = await scrape(one)
        assert (named in values, values[rest]) == (False, 1)
        assert questions == []


async def test_the_headline_names_all_unhealthy_members_before_the_agents_own_check():
    async with pair() as (one, two):
        await fail(two)
        await announce(two)
        await one.agent.cluster.set_tags(
            {**one.agent.cluster.local_member().tags, FAIL_TAG: f"unhealthy:{12 * 'b'}"}
        )
        await eventually(lambda: "one" in two.agent.unhealthy.names)

        seen = await read(two, "/v1/agent/overview")

    assert (seen["Headline"], seen["More"]) == ("one and two are unhealthy", 1)
    assert seen["Reason"].endswith("Also: 1 check is critical: shop on two.")


async def test_explain_prints_the_reason_and_the_last_run_as_text(capsys):
    async with pair(report_checks=600) as (one, two), handling(two, "user:deploy=true"):
        await one.put("/v1/event/fire/deploy?receipts=handled", b"v2")
        await fail(two)
        text = await printed(one, capsys)
        assert text.count("is critical") == 1
        assert '"web" of shop on two is critical: SECRET \\x1b[2J inactive.' in text
        assert ('Last run: deploy "v2" at ' in text, ": handled\n" in text) == (True, True)
        assert text.endswith("Next: Look at shop on two.\n")
        assert [run["Name"] for run in (await read(one, EXPLAIN, CI))["LastRuns"]] == ["deploy"]
        assert (await read(one, EXPLAIN, OPERATOR))["LastRuns"] == []


async def test_explain_advises_receipts_below_a_failed_run(capsys):
    async with pair() as (one, two), handling(two, "user:deploy=false"):
        await one.put("/v1/event/fire/deploy?receipts=handled", b"v2")
        advice = "Run `gossip receipts deploy` for the handler's error."
        assert (await printed(one, capsys)).endswith(f"exit status 1\n  Next: {advice}\n")
        assert (await read(one, EXPLAIN, OPERATOR))["Next"] == ""  # it may not read the event


@pytest.mark.parametrize(
    ("name", "argument"),
    [("a b; $(id)'", "'a b; $(id)'\"'\"''"), ("-x", "-- -x"), ("a\nb", "NAME")],
)
async def test_the_advice_on_a_run_quotes_its_name_and_follows_that_on_checks(name, argument):
    good = Run("backup", "", 2, 2.0, ReceiptState.HANDLED)
    async with pair() as (one, two):
        await fail(two)
        answer_with(two, last_runs=(good, Run(name, "", 1, 1.0, ReceiptState.FAILED)))
        step = (await read(one, EXPLAIN))["Next"]
    assert step.startswith(f"Look at shop on two. Run `gossip receipts {argument}` for")


async def test_the_overview_has_the_last_step_of_rollouts_that_the_token_may_read():
    async with running(http_tokens=TOKENS) as one:
        one.agent.rollouts.merge(Rollout("deploy", "a", 1, finish=7))
        one.agent.rollouts.merge(Rollout("reboot", "b", 2, last_turn=9))
        one.agent.rollouts.merge(Rollout("deploy", "c", 3, stop=5))
        assert (await read(one, "/v1/agent/overview"))["Rollouts"] == [
            {"Name": "reboot", "LTime": 9},
            {"Name": "deploy", "LTime": 7},
        ]
        assert (await read(one, "/v1/agent/overview", OWN_AGENT))["Rollouts"] == []


@pytest.mark.promise(
    "With `report_checks`, any member can ask for 512 characters of a failing check's output."
)
async def test_output_needs_agent_read_for_the_member_and_names_need_their_service():
    async with pair(report_checks=600, http_tokens=TOKENS) as (one, two):
        await fail(two)
        questions = answer_with(two)
        for reader in (CI, OWN_AGENT):
            found = await read(one, EXPLAIN, reader)
            assert [check["Output"] for check in found["Checks"]["Failing"]] == [None]
            assert "agent read" in found["Checks"]["OutputHidden"]
        assert not any(question.wants_output for question in questions)

        assert (await read(one, EXPLAIN, OPERATOR))["Checks"]["Failing"][0]["Output"] == OUTPUT
        for agent in (one, two):  # now the answer with the output is at hand
            assert "SECRET" not in str(await read(agent, EXPLAIN, CI))
        found = await read(one, EXPLAIN, NO_SERVICE)
        assert (found["Checks"]["Omitted"], "shop" in str(found)) == (1, False)
        assert found["Next"] == "Run `gossip top` on two for its checks."


async def test_a_hidden_check_is_not_counted_without_the_setting_and_listed_output_stays():
    async with pair(http_tokens=TOKENS) as (one, two):
        await fail(two)
        found = await read(one, EXPLAIN, NO_SERVICE)
        assert (found["Checks"]["Omitted"], found["Next"]) == (0, "")
        assert "SECRET" in str(await read(two, EXPLAIN, OPERATOR))


@pytest.mark.virtual_time
async def test_a_client_that_names_no_wait_gets_a_quick_answer():
    async with pair() as (one, two):
        two.agent.cluster.internals.reports.answer(REPORT_QUERY, lambda _: asyncio.Event().wait())
        assert (await one.get(EXPLAIN)).json["Checks"]["Problem"] == "no answer has come yet"


async def test_maintenance_is_named_as_the_reason_for_silence():
    async with pair(report_checks=600) as (one, two):
        await fail(two)
        await two.put("/v1/agent/maintenance?enable=true")
        assert "is in maintenance" in (await read(one, EXPLAIN))["Notes"][-1]


async def test_without_the_setting_the_output_stays_on_the_member():
    async with pair() as (one, two):
        await fail(two)
        found = await read(one, EXPLAIN)
        assert ("SECRET" in str(found), found["Next"]) == (False, "Look at shop on two.")
        assert "lacks report_checks" in found["Checks"]["OutputHidden"]
        (note,) = (await read(two, EXPLAIN))["Notes"]
        assert "SECRET" in note


async def test_readers_share_one_question_and_a_silent_member_is_not_called_well(
    monkeypatch, capsys
):
    monkeypatch.setattr(inquiries, "MAX_WAIT", 0.2)
    monkeypatch.setattr(inquiries, "MAX_AGE", 600)
    questions = []

    async def stay_silent(query):
        questions.append(query)
        await asyncio.Event().wait()

    async with pair() as (one, two):
        two.agent.cluster.internals.reports.answer(REPORT_QUERY, stay_silent)
        answers = await asyncio.gather(*(read(one, EXPLAIN) for _ in range(5)))
        assert not any(found["Checks"]["Known"] for found in answers)
        text = await printed(one, capsys)
        assert ("Its checks are unknown" in text, "may be failing" in text) == (True, True)
        assert len(questions) <= 1


async def test_a_member_that_sends_no_list_is_explained_by_the_ids_of_its_critical_checks():
    async with pair() as (one, two):
        critical = CriticalCheck("_node_maintenance"), CriticalCheck("disk")
        answer_with(two, failing_checks=None, critical=critical)
        found = await read(one, EXPLAIN)
        assert (found["Checks"]["Known"], found["Next"]) == (False, "Look at disk on two.")


@pytest.mark.promise("The same holds for the output of warnings and of past troubles.")
async def test_a_warning_is_named_apart_from_failures_and_needs_the_same_rights(capsys):
    async with pair(report_checks=600) as (one, two):
        await two.put("/v1/agent/check/warn/web?note=SECRET")
        text = await printed(one, capsys)
        assert '"web" of shop on two has a warning: SECRET.\n  Warnings are not reported.' in text
        assert text.endswith("Next: Look at shop on two.\n")

        checks = (await read(one, EXPLAIN, CI))["Checks"]
        assert (checks["Failing"], checks["Omitted"], "SECRET" in str(checks)) == ([], 0, False)
        assert [check["CheckID"] for check in checks["Warnings"]] == ["web"]
        found = await read(one, EXPLAIN, NO_SERVICE)
        assert (found["Notes"], found["Next"], found["Checks"]["WarningsOmitted"]) == ([], "", 0)


@pytest.mark.promise("The same holds for the output of warnings and of past troubles.")
async def test_past_troubles_are_cut_and_need_the_rights_of_failing_checks(capsys):
    check = FailingCheck("web", service="shop", output=OUTPUT + 999 * "o")
    trouble = PastTrouble(check, -1.0, 1e300, "of a later release")
    async with pair(report_checks=600) as (one, two):
        answer_with(two, troubles=40 * (trouble,))
        text = await printed(one, capsys)
        assert text.count("its end is unknown.\n    Output: SECRET \\x1b[2J inactive") == 16
        assert text.endswith("Next: Nothing to do.\n")

        assert len((await read(one, EXPLAIN, OPERATOR))["Checks"]["Troubles"][0]["Output"]) == 512
        checks = (await read(one, EXPLAIN, CI))["Checks"]
        assert ("SECRET" in str(checks), "agent read" in checks["OutputHidden"]) == (False, True)
        found = await read(one, EXPLAIN, NO_SERVICE)
        assert (found["Checks"]["TroublesOmitted"], "shop" in str(found)) == (16, False)


async def test_a_member_that_lists_no_troubles_is_not_said_to_have_none(capsys):
    async with pair() as (one, two):
        answer_with(two, troubles=None, warning_checks=None)
        checks = (await read(one, EXPLAIN))["Checks"]
        assert (checks["Known"], checks["Troubles"], checks["Warnings"]) == (True, None, None)
        assert "past troubles are unknown" in await printed(one, capsys)


async def test_a_long_output_keeps_both_ends():
    async with pair(report_checks=600) as (one, two):
        await two.put(f"/v1/agent/check/fail/web?note=Traceback{900 * '.'}cause")
        (check,) = (await read(one, EXPLAIN))["Checks"]["Failing"]
    assert check["Output"] == f"Traceback{183 * '.'} […] {310 * '.'}cause"


@pytest.mark.parametrize("kind", ["ttl", "script", "http"])
async def test_an_output_above_4_kib_keeps_both_ends_although_its_route_shows_one(kind):
    text = f"Traceback{5000 * '.'}cause"

    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(f"HTTP/1.0 500 Broken\r\n\r\n{text}".encode())
        writer.close()

    async with (
        await asyncio.start_server(answer, "127.0.0.1", 0) as server,
        pair(report_checks=600, enable_script_checks=True) as (one, two),
    ):
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
        definition = {
            "ttl": {"TTL": "1h"},
            "script": {"Args": ["sh", "-c", f"printf {text}; exit 2"], "Interval": "1s"},
            "http": {"HTTP": url, "Interval": "1s"},
        }[kind]
        await two.put("/v1/agent/check/register", json.dumps({"Name": "x", **definition}).encode())
        if kind == "ttl":
            await two.put(f"/v1/agent/check/fail/x?note={text}")
        await eventually(lambda: two.agent.local.checks.get("x").ran)
        (check,) = (await read(one, EXPLAIN))["Checks"]["Failing"]
        shown = (await read(two, "/v1/agent/checks"))["x"]["Output"]
    assert ("Traceback." in check["Output"], check["Output"][-6:]) == (True, ".cause")
    assert ("Traceback" in shown, "cause" in shown) == (kind == "ttl", kind != "ttl")


async def test_an_oversized_report_is_cut():
    check = FailingCheck(999 * "i", "\ud800" + 999 * "n", output=999 * "o")
    run = Run("deploy", "", 1, 1e300, ReceiptState.HANDLED, payload="é")
    async with pair(report_checks=600) as (one, two):
        answer_with(two, failing_checks=40 * (check,), failing_count=-1, last_runs=40 * (run,))
        found = await read(one, EXPLAIN)
    failing = found["Checks"]["Failing"]
    assert (len(failing), found["Checks"]["Omitted"], len(found["LastRuns"])) == (16, 24, 5)
    assert (len(failing[0]["CheckID"]), len(failing[0]["Output"])) == (256, 512)


async def test_top_marks_the_row_and_shows_the_checks_of_the_open_member():
    async def shown(agent, *keys):
        model, source = Model(), Source(Client(f"127.0.0.1:{agent.port}"), wan=False)
        for message in await asyncio.to_thread(list, source.snapshot(compare=False)):
            model.receive(*message)
        for key in keys:
            model.press(key)
        if model.opened:
            await asyncio.to_thread(
                source.explanation, model.opened, lambda one: model.receive(*one)
            )
        return {line.text.strip(): line.style for line in screen(model, 100, 30)}

    async with pair(report_checks=600) as (one, two):
        await fail(two)
        await announce(two, one)
        rows = (await shown(one, "j")).items()
        assert [style for text, style in rows if text.startswith("✕ unhealthy  two")] == [RED]
        assert "✕ critical  web of shop: SECRET \\x1b[2J inactive" in await shown(one, "enter")
        assert "✕ critical  shop on two: SECRET \\x1b[2J inactive" in await shown(two)
