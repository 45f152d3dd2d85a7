"""The room for a user's tags is the same in every release, whatever the length of its version."""

import pytest

from agent.config.rules import tag_size_problem
from agent.model.tag_room import MAX_VERSION
from agent.version import VERSION
from tests.support.agents import agent_config, running
from tests.support.releases import FULL_TAG


def test_the_version_fits_the_room_that_is_reserved_for_it():
    assert len(VERSION) <= MAX_VERSION


def test_the_room_is_that_of_0_9_9():
    assert not tag_size_problem(agent_config(), {"a": FULL_TAG})
    assert tag_size_problem(agent_config(), {"a": FULL_TAG + "x"})


@pytest.mark.virtual_time
@pytest.mark.parametrize(("spare", "has_segment"), [(0, False), (1, False), (2, True)])
async def test_the_empty_segment_makes_room_for_the_version_and_the_capability_flag(
    spare, has_segment
):
    async with running(tags={"a": FULL_TAG[spare:]}) as one:
        (member,) = (await one.get("/v1/agent/members")).json

        assert ("segment" in member["Tags"]) == has_segment
        assert one.agent.cluster.gives_receipts("one")


@pytest.mark.virtual_time
async def test_a_maintenance_window_that_just_fitted_on_0_9_9_still_does():
    window = len("ghold" + "3600.1766173624") + 2
    async with running(tags={"a": FULL_TAG[window:]}) as one:
        answer = await one.put("/v1/agent/maintenance?enable=true&for=1h")

        assert answer.status == 200, answer.text
        assert "ghold" in one.agent.cluster.local_member().tags
