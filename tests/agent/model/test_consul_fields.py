"""Fields that Consul has and this agent lacks are accepted, with a warning if they are set."""

import json
import re
lazy from pathlib import Path

import pytest

from agent.config.layers import Layers
from agent.logs.lines import RepeatFilter
from tests.support.agents import running
from tests.support.consul_bodies import CHECK, MISSPELT, SECRET, SERVICE, TAKEN
lazy from tests.support.agents import Answer, TestAgent
lazy from tests.support.consul_bodies import Case

pytestmark = pytest.mark.slow

_NAMED = re.compile(r"(\w+) is ignored|are ignored: (\S+)")


async def send(agent: TestAgent, case: Case) -> Answer:
    return await agent.put(f"/v1/{case.path}", json.dumps(case.body).encode())


def named(text: str) -> list[str]:
    return sorted(known or unknown for known, unknown in _NAMED.findall(text))


async def test_consuls_bodies_are_taken_and_ignored_fields_are_logged(
    leader: TestAgent, caplog: pytest.LogCaptureFixture
) -> None:
    for case in TAKEN:
        caplog.clear()
        answer = await send(leader, case)
        assert answer.status == 200, (case, answer.text)
        assert named(caplog.text) == case.ignored.split(), case
        assert SECRET not in caplog.text


async def test_misspelt_fields_are_rejected(leader: TestAgent) -> None:
    for case in MISSPELT:
        answer = await send(leader, case)
        assert answer.status == 400, case
        assert answer.text.endswith(f'json: unknown field "{case.ignored}"')


async def test_a_repeated_warning_is_limited_and_hides_no_other(
    leader: TestAgent, caplog: pytest.LogCaptureFixture
) -> None:
    limit = RepeatFilter(burst=1, period=3600)
    for case in TAKEN * 2:
        await send(leader, case)
    written = "\n".join(record.getMessage() for record in caplog.records if limit.filter(record))
    assert set(named(written)) == {field for case in TAKEN for field in case.ignored.split()}
    assert named(written).count("Shell") == 1


async def test_definitions_load_from_files_with_the_same_warnings(
    caplog: pytest.LogCaptureFixture,
) -> None:
    keys = {SERVICE: "services", CHECK: "checks"}
    for case in (case for case in TAKEN if case.path in keys):
        caplog.clear()
        layers = Layers()
        layers.add_text(json.dumps({keys[case.path]: [case.body]}).encode(), "json", "file")
        assert layers.errors == [], case
        async with running(**layers.values):
            assert named(caplog.text) == case.ignored.split(), case


def test_a_generated_file_may_have_a_float_port_and_null_metadata() -> None:
    layers = Layers()
    layers.add_text(b'{"service": {"name": "a", "port": 8080.0, "meta": {"b": null}}}', "json", "")
    (found,) = layers.values["services"]
    assert json.dumps([found.service.port, found.service.meta]) == '[8080, {"b": ""}]'


async def test_registrations_survive_a_restart(tmp_path: Path) -> None:
    async def listed(agent: TestAgent) -> list[object]:
        checks = {check.definition.id: check.definition.kind for check in agent.agent.local.checks}
        return [(await agent.get("/v1/agent/services")).json, checks]

    async with running(data_dir=str(tmp_path)) as agent:
        for case in (case for case in TAKEN if case.path in {SERVICE, CHECK}):
            assert (await send(agent, case)).status == 200
        before = await listed(agent)
    async with running(data_dir=str(tmp_path)) as agent:
        assert await listed(agent) == before
