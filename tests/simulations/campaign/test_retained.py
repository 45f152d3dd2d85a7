"""A sample of the campaign for retained events. `test_campaign.py` hunts its planted bugs."""

from gossip.api.retained.keeper import Keeper
from simulations.campaign.retained.__main__ import main


def test_e9_to_e13_hold_in_every_situation(capsys):
    status = main(["-seeds=3"])

    report = capsys.readouterr().out
    assert status == 0, report
    assert "never" not in report


def test_a_logged_exception_fails_a_seed_whose_story_repeats(capsys, monkeypatch):
    async def broken(_keeper):
        raise KeyError("planted")

    monkeypatch.setattr(Keeper, "_offer", broken)
    monkeypatch.setattr("simulations.campaign.retained.rounds.ROUNDS", 1)
    reports = []
    for _ in range(2):
        assert main(["-seed=13"]) == 1
        reports.append(capsys.readouterr().out)

    assert "WRONG  seed 13: S20" in reports[0]
    assert reports[0] == reports[1]
