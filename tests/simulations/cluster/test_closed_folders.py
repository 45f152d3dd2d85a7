"""The simulator does not take a file that it may not reach for an absent one."""

from types import SimpleNamespace

import pytest

from simulations.cluster.saved_files import SavedFiles
from simulations.plans.plan import Plan, PlanError


def test_a_closed_subfolder_is_named_as_missing_in_the_copy_of_the_shared_folder(tmp_path, forbid):
    (tmp_path / "live/closed").mkdir(parents=True)
    forbid(tmp_path / "live/closed")
    record = SimpleNamespace(files=[], warnings=[])

    SavedFiles(tmp_path, record).save_shared(tmp_path / "live")

    assert record.warnings == ["The copy of GOSSIP_SHARED lacks closed (Permission denied)."]


@pytest.mark.parametrize("key", ["folder", "agent_config"])
def test_a_plan_gives_the_reason_why_a_path_cannot_be_used(tmp_path, forbid, key):
    (tmp_path / "closed").mkdir()
    forbid(tmp_path / "closed")

    with pytest.raises(PlanError, match=f"{key} 'closed/x' cannot be read: Permission denied"):
        Plan.parse({"nodes": 2, key: "closed/x"}, tmp_path)
