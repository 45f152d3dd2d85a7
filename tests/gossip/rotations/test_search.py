"""No story of key changes breaks a rule, and each rule notices the fault that it is for."""

import pytest

from gossip.keys.manager import KeyManager, KeyResult
from gossip.serf.keys.returns import KeyReturns
from tests.gossip.rotations.pool import play
from tests.gossip.rotations.story import Story

pytestmark = pytest.mark.slow

LOST_QUERY = 11
"""The seed in which gossip alone missed a member, and so stopped a rotation."""


def play_seed(seed, folder):
    return play(lambda pool: Story(pool, seed).play(), folder, seed)


@pytest.mark.search(seed=[0, 1, LOST_QUERY])
@pytest.mark.parametrize("seed", range(60))
def test_no_rule_is_broken(tmp_path, seed):
    assert play_seed(seed, tmp_path)


async def install_nothing(*_):
    return KeyResult()


PLANTED = {
    "use installs nothing": (KeyManager, "_install_again", install_nothing),
    "spare keys stay": (KeyReturns, "see_removals", lambda *_: None),
    "the configured key is ignored": (KeyReturns, "note_failed_join", lambda *_: None),
}


@pytest.mark.parametrize(
    ("fault", "rule", "seed"),
    [
        ("use installs nothing", "K1", 3),
        ("spare keys stay", "K3", 0),
        ("the configured key is ignored", "K4", 5),
    ],
)
def test_a_planted_fault_is_found(tmp_path, monkeypatch, fault, rule, seed):
    monkeypatch.setattr(*PLANTED[fault])

    with pytest.raises(AssertionError, match=rule):
        play_seed(seed, tmp_path)
