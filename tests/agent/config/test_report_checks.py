"""The setting ``report_checks``, and the room that its tag needs."""

import pytest

from agent.config.parse import parse
from agent.config.schema import AgentConfigError
from agent.model.fail_tag import KeyState, keys_in


def test_it_is_off_by_default_and_leaves_the_tag_to_the_user():
    config = parse(["-dev", "-tag=gfail=3f9a1c07b2de"])

    assert (config.report_checks, keys_in(config.tags)) == (0, {})


@pytest.mark.parametrize(
    ("flags", "error"),
    [
        (["-report-checks=1m", "-tag=gfail=mine"], "a tag that the agent sets itself"),
        (["-report-checks=10ms"], "neither 0 nor at least 1s"),
        (["-report-checks=-1m"], "neither 0 nor at least 1s"),
        (["-report-checks=1m", f"-tag=long={'x' * 200}"], "-report-checks: needs room in the tags"),
    ],
)
def test_a_setting_that_cannot_work_is_refused(flags, error):
    parse(["-dev", *flags[1:]])

    with pytest.raises(AgentConfigError, match=error):
        parse(["-dev", *flags])


def test_only_well_formed_keys_are_read_and_only_so_many():
    keys = [f"{number:012x}" for number in range(9)]
    value = ",".join([keys[0], f"{keys[1]}?", f"{keys[2]}+", f"{keys[3]}!", "", *keys[4:]])

    assert keys_in({"gfail": f"unhealthy:{value}"}) == {
        keys[0]: KeyState.FAILING,
        keys[1]: KeyState.RESTORED,
        keys[2]: KeyState.RECOVERED,
        keys[4]: KeyState.FAILING,
    }
