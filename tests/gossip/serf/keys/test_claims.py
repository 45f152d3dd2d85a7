"""One member's claim, under the orders in which gossip can deliver its queries."""

from gossip.serf.keys.claims import CLAIM_TIME, CLAIMED, Claims

K, L = 0xA, 0xB


def test_a_claim_refuses_others_until_it_expires():
    claims = Claims()

    assert claims.grant(K, 1, 0.0) is None
    assert claims.grant(L, 2, CLAIM_TIME - 1).startswith(CLAIMED)
    assert claims.grant(L, 3, CLAIM_TIME) is None


def test_each_step_renews_the_claim():
    claims = Claims()
    claims.grant(K, 1, 0.0)

    assert claims.grant(K, 2, 50.0) is None
    assert claims.grant(L, 3, 100.0).endswith("wait 10 s")


def test_the_release_of_a_refused_claim_frees_nothing():
    claims = Claims()
    claims.grant(K, 1, 0.0)

    claims.release(L, 2)

    assert claims.grant(L, 3, 1.0) is not None


def test_a_claim_that_arrives_after_its_release_holds_nothing():
    claims = Claims()
    claims.release(K, 2)

    assert claims.grant(K, 1, 0.0) is None
    assert claims.grant(L, 3, 0.0) is None


def test_a_late_release_does_not_end_a_later_claim():
    claims = Claims()
    claims.grant(K, 3, 0.0)

    claims.release(K, 2)

    assert claims.grant(L, 4, 0.0) is not None
