"""The numbered rules of a member's status, each without a node. The member is ``ann``."""

import re
from dataclasses import replace
from inspect import getsource
from math import inf

import pytest

from gossip.events import MemberFailed, MemberJoined, MemberLeft, MemberReaped, OldFailure
from gossip.serf.status import rules
from gossip.serf.status.failure_table import Entry, Version
from gossip.serf.status.rules import ALIVE, FAILED, LEAVING, LEFT, NONE
from gossip.serf.status.standing import NO_FAREWELL, Effects, Facts, ReportedLeave, Standing, Then
from gossip.serf.tags import encode_own_tags
from gossip.swim.members import NodeInfo, Status
from gossip.wire.serf import JoinIntent, LeaveIntent

ANN = NodeInfo("ann", bytes([10, 0, 0, 1]), 7946, encode_own_tags({"role": "db"}), b"")
SERF_ANN = NodeInfo("ann", bytes([10, 0, 0, 1]), 7946, b"", b"")
NOW = 100.0
AT = 1000.0
"""`NOW` in the driver's time. They differ, so that a rule cannot confuse them unnoticed."""
OWN = {"is_own": True, "may_refute": True, "record": Status.ALIVE}
LINGERS = 1.0


def ann(status=NONE, ltime=0, entry=None, **fields):
    fields.setdefault("info", None if status is NONE else ANN)
    return Standing(status=status, ltime=ltime, entry=entry, **fields)


def facts(**fields):
    return Facts("ann", **{"now": NOW, "at": AT, **fields})


def end(ltime, age=0.0):
    return Entry.of(Version(ltime, ended=True), AT - age)


def departure(ltime, age=0.0):
    return end(ltime, age)._replace(departed=ANN)


def failure(ltime, age=0.0, incarnation=0, info=ANN):
    return Entry.of(Version(ltime, False, incarnation, True), AT - age, info)


def leave(held, ltime, *, prune=False, is_forced=False, **known):
    intent = LeaveIntent(ltime, "ann", prune=prune)
    rules.leave_intent(held, facts(**known), intent, is_forced=is_forced)
    return held


def hear_failure(held, entry, *, is_due=False, refused=False, **known):
    rules.failure_entry(held, facts(**known), entry, is_due=is_due, refuses=lambda: refused)
    return held


def hear_end(held, entry, *, is_stored=False, **known):
    rules.end_entry(held, facts(**known), entry, is_stored=is_stored)
    return held


def after(rule, held, *news, **known):
    rule(held, facts(**known), *news)
    return held


def state(held):
    return held.status, held.ltime, held.entry


def test_each_rule_has_a_test():
    in_source = set(re.findall(r"Rule (\d+)", getsource(rules)))
    tested = {name.split("_")[2] for name in globals() if name.startswith("test_rule_")}

    assert in_source == tested == {str(number) for number in range(1, 32)}


def test_a_rule_cannot_change_the_facts():
    with pytest.raises(AttributeError):
        facts().is_own = True


# News from the membership layer


@pytest.mark.parametrize(
    ("before", "stored", "status", "ltime"),
    [
        (NONE, None, ALIVE, 3),
        (FAILED, None, ALIVE, 3),
        (NONE, JoinIntent(7, "ann"), ALIVE, 7),
        (NONE, LeaveIntent(7, "ann"), LEAVING, 7),
        (NONE, ReportedLeave(7, "ann"), ALIVE, 6),
        (LEFT, LeaveIntent(7, "ann"), ALIVE, 7),
        (LEFT, JoinIntent(2, "ann"), ALIVE, 3),
    ],
)
def test_rule_1_news_of_life_lists_a_member_with_the_intent_that_came_first(
    before, stored, status, ltime
):
    held = after(rules.alive, ann(before, 3), ANN, stored_intent=stored)

    assert (held.status, held.ltime, held.info) == (status, ltime, ANN)
    assert held.gone_at == (NOW if status is LEAVING else 0)
    assert held.effects == Effects(event=MemberJoined)


def test_rule_2_news_of_life_drops_a_failure_but_only_sets_the_tags_of_an_end_aside():
    assert after(rules.alive, ann(FAILED, 5, failure(5)), ANN).entry is None

    held = after(rules.alive, ann(LEFT, 5, departure(5)), ANN)
    assert (held.entry, held.departure) == (end(5), ANN)


@pytest.mark.parametrize("status", [ALIVE, LEAVING])
def test_rule_3_a_farewell_needs_no_intent(status):
    held = after(rules.farewell, ann(status, 5))
    assert state(held) == (LEFT, 5, departure(5))
    assert (held.gone_at, held.effects) == (NOW, Effects(event=MemberLeft, ends_wait=True))

    assert after(rules.farewell, ann(status, 5, end(8))).entry == departure(8)
    assert after(rules.farewell, ann(status, 5, info=SERF_ANN)).entry == end(5)
    assert state(after(rules.farewell, ann(status, 5), **OWN)) == (LEFT, 5, None)
    assert after(rules.farewell, ann(FAILED, 5, failure(5))) == ann(FAILED, 5, failure(5))


def test_rule_4_an_old_farewell_gets_the_time_of_its_leave():
    def farewell(ltime, later):
        held = leave(ann(ALIVE, ltime), 5)  # outdated, because we know of the return
        return after(rules.farewell, held, now=NOW + later)

    held = farewell(7, later=10)
    assert state(held) == (LEFT, 5, departure(5))
    assert (held.effects.store, held.farewell) == (JoinIntent(7, "ann"), NO_FAREWELL)

    assert state(farewell(7, later=11)) == (LEFT, 7, departure(7))
    assert state(farewell(6, later=10)) == (LEFT, 6, departure(6))
    assert after(rules.farewell, leave(ann(LEAVING, 7), 5)).ltime == 7  # it leaves again


def test_rule_5_a_verdict_on_a_leaving_member_is_a_leave():
    held = after(rules.verdict, ann(LEAVING, 5))

    assert state(held) == (LEFT, 5, departure(5))
    assert held.effects.event is MemberLeft


def test_rule_6_a_verdict_on_a_member_without_a_sign_of_return_is_its_old_leave():
    held = after(rules.verdict, ann(ALIVE, 3, end(5, age=20), departure=ANN))
    assert state(held) == (LEFT, 5, departure(5, age=20))
    assert (held.departure, held.effects) == (None, Effects(event=MemberLeft, ends_wait=True))

    assert after(rules.verdict, ann(ALIVE, 5, end(5))).status is LEFT
    assert after(rules.verdict, ann(ALIVE, 6, end(5))).status is FAILED
    assert after(rules.verdict, ann(ALIVE, 3, end(5), outlived=5)).status is FAILED


def test_rule_7_any_other_verdict_is_a_failure_that_outranks_the_end():
    held = after(rules.verdict, ann(ALIVE, 3), incarnation=9)
    assert state(held) == (FAILED, 3, failure(3, incarnation=9))
    assert (held.gone_at, held.effects) == (NOW, Effects(event=MemberFailed, ends_wait=True))

    serf_member = after(rules.verdict, ann(ALIVE, 3, end(5), info=SERF_ANN))
    assert state(serf_member) == (FAILED, 3, failure(6, info=SERF_ANN))
    assert after(rules.verdict, ann(ALIVE, 3), **OWN).entry is None
    assert after(rules.verdict, ann(LEFT, 5, end(5))) == ann(LEFT, 5, end(5))


def test_rule_8_a_failure_after_a_return_that_we_saw_convinces_those_who_hold_the_end():
    witness = after(rules.verdict, ann(ALIVE, 3, end(5), outlived=5))

    assert state(witness) == (FAILED, 7, failure(7))
    assert after(rules.verdict, ann(ALIVE, 9, end(5), outlived=5)).entry == failure(9)
    assert hear_failure(ann(LEFT, 5, departure(5)), witness.entry).status is FAILED


@pytest.mark.parametrize("status", [ALIVE, FAILED])
def test_rule_9_a_member_that_answers_after_its_end_is_announced_as_back(status):
    held = after(rules.heard, ann(status, 5, end(5, age=20)), LINGERS)
    assert (held.outlived, held.effects) == (5, Effects(send=JoinIntent(7, "ann")))

    announced = after(rules.heard, ann(status, 6, end(5, age=20)), LINGERS)
    assert (announced.outlived, announced.effects) == (5, Effects())

    assert after(rules.heard, ann(status, 5), LINGERS).outlived == -1
    assert after(rules.heard, ann(status, 5, outlived=4), LINGERS).outlived == 4
    assert after(rules.heard, ann(LEFT, 5, end(5, age=20)), LINGERS).effects == Effects()


@pytest.mark.parametrize(("age", "is_backlog"), [(20, True), (3, False)], ids=["stall", "leave"])
def test_rule_10_an_answer_from_before_the_leave_does_not_turn_it_into_a_failure(age, is_backlog):
    held = after(rules.heard, ann(ALIVE, 3, end(5, age)), LINGERS, is_backlog=is_backlog)

    assert held.effects == Effects()
    assert after(rules.verdict, held).status is LEFT


# Intents and reports


@pytest.mark.parametrize(("before", "status"), [(ALIVE, ALIVE), (LEAVING, ALIVE), (FAILED, FAILED)])
def test_rule_11_a_newer_join_intent_gives_its_time_and_cancels_a_leave(before, status):
    held = after(rules.join_intent, ann(before, 5), JoinIntent(6, "ann"))

    assert (held.status, held.ltime, held.effects) == (status, 6, Effects(is_news=True))
    assert after(rules.join_intent, ann(before, 5), JoinIntent(5, "ann")) == ann(before, 5)


@pytest.mark.parametrize("status", [NONE, LEFT])
def test_rule_12_a_join_intent_of_an_absent_member_is_only_stored(status):
    intent = JoinIntent(6, "ann")

    held = after(rules.join_intent, ann(status, 5), intent)

    assert held == ann(status, 5, effects=Effects(store=intent))


def test_rule_13_a_running_node_refutes_its_own_leave():
    held = leave(ann(ALIVE, 5), 6, prune=True, **OWN)
    assert (held.status, held.ltime, held.effects) == (ALIVE, 5, Effects(then=Then.REFUTE))

    assert leave(ann(ALIVE, 5), 5, **OWN).effects == Effects()
    assert leave(ann(ALIVE, 5), 6, is_own=True).status is LEAVING


def test_rule_14_a_newer_leave_intent_makes_alive_leaving_and_failed_left():
    held = leave(ann(ALIVE, 5), 6)
    assert state(held) == (LEAVING, 6, None)
    assert (held.gone_at, held.effects) == (NOW, Effects(is_news=True))

    held = leave(ann(FAILED, 5, failure(5)), 6)
    assert state(held) == (LEFT, 6, end(6))
    assert held.effects == Effects(is_news=True, event=MemberLeft, ends_wait=True)
    assert leave(ann(FAILED, 5, failure(8)), 6).entry == end(8)

    outdated = leave(ann(ALIVE, 5), 5)
    assert (outdated.status, outdated.effects) == (ALIVE, Effects())


def test_rule_15_a_leave_intent_of_an_unlisted_name_is_stored_and_ends_the_wait_for_it():
    intent = LeaveIntent(6, "ann")
    held = leave(ann(), 6)
    assert (state(held), held.effects) == ((NONE, 0, None), Effects(store=intent))

    awaited = leave(ann(), 6, is_awaited=True)
    assert (awaited.entry, awaited.effects) == (end(6), Effects(store=intent, ends_wait=True))
    assert leave(ann(entry=end(8)), 6, is_awaited=True).entry == end(9)


@pytest.mark.parametrize(
    ("age", "options"),
    [(0, {"is_forced": True}), (0, {"prune": True}), (31, {})],
    ids=["forced here", "pruned", "late"],
)
def test_rule_16_a_force_leave_ends_a_departure_but_the_members_own_intent_does_not(age, options):
    def left():
        return ann(LEFT, 5, departure(5, age))

    held = leave(left(), 6, **options)
    assert (held.entry, held.effects.is_removal) == (end(6), True)
    assert leave(left(), 5, **options).entry == departure(5, age)
    assert leave(ann(LEFT, 5, end(5, age)), 6, **options).entry == end(5, age)

    own = leave(ann(LEFT, 5, departure(5, age=30)), 6)  # its farewell has overtaken it
    assert (own.entry, own.effects.is_removal) == (departure(5, age=30), False)


def test_rule_16_an_intent_that_follows_the_members_own_is_a_force_leave():
    left = after(rules.farewell, leave(ann(ALIVE, 3), 5))

    forced = leave(left, 8)  # soon afterwards, at another node

    assert (forced.entry, forced.effects.is_removal) == (end(8), True)


def refuted_force_leave():
    return after(rules.join_intent, leave(ann(ALIVE, 3), 4), JoinIntent(5, "ann"))


def test_rule_16_a_refuted_force_leave_does_not_make_a_voluntary_leave_look_forced():
    held = refuted_force_leave()

    leave(after(rules.farewell, held), 6)  # its farewell has overtaken its intent

    assert (held.entry.departed, held.effects.is_removal) == (ANN, False)


def test_rule_17_a_prune_forgets_a_member_unless_it_still_answers():
    assert leave(ann(FAILED, 5, failure(5)), 6, prune=True).effects.then is Then.PRUNE
    assert leave(ann(ALIVE, 5), 6, prune=True).effects.then is Then.PRUNE_LATER
    assert leave(ann(ALIVE, 5), 6, prune=True, is_own=True).effects.then is None

    assert after(rules.prune_due, ann(LEFT, 6), record=Status.LEFT).status is NONE
    assert after(rules.prune_due, ann(LEAVING, 6), record=None).status is NONE
    assert after(rules.prune_due, ann(LEAVING, 6), record=Status.ALIVE).status is LEAVING
    assert after(rules.prune_due, ann(LEAVING, 6), record=Status.SUSPECT).status is LEAVING
    assert after(rules.prune_due, ann(FAILED, 7), record=Status.DEAD).status is FAILED


def test_rule_18_a_report_about_a_reachable_member_is_only_noted_for_its_farewell():
    held = after(rules.reported_leave, ann(ALIVE, 5), 6, record=Status.ALIVE)

    assert held == ann(ALIVE, 5, farewell=(6, NOW + 10))
    assert after(rules.reported_leave, ann(LEFT, 5), 6, record=Status.ALIVE).farewell[0] == 6


def test_rule_19_a_report_about_an_absent_member_changes_no_status():
    assert after(rules.reported_leave, ann(LEFT, 5, end(5)), 9) == ann(LEFT, 5, end(5))

    unlisted = after(rules.reported_leave, ann(), 9)
    assert state(unlisted) == (NONE, 0, None)
    assert unlisted.effects == Effects(store=ReportedLeave(10, "ann"))


def test_rule_20_a_report_is_refuted_by_this_node_and_undone_if_a_suspect_refutes():
    own = after(rules.reported_leave, ann(ALIVE, 5), 5, **OWN)
    assert (own.status, own.effects) == (ALIVE, Effects(then=Then.REFUTE))
    assert after(rules.reported_leave, ann(ALIVE, 5), 4, **OWN).effects == Effects()

    suspect = after(rules.reported_leave, ann(ALIVE, 5), 6, record=Status.SUSPECT)
    assert (suspect.status, suspect.ltime, suspect.effects.then) == (LEAVING, 6, Then.WATCH)

    assert state(after(rules.watched, ann(LEAVING, 6), 6, record=Status.ALIVE)) == (ALIVE, 7, None)
    assert after(rules.watched, ann(LEAVING, 8), 6, record=Status.ALIVE) == ann(LEAVING, 8)
    assert after(rules.watched, ann(LEFT, 6), 6, record=Status.DEAD) == ann(LEFT, 6)


def test_rule_21_a_reported_leave_of_a_failed_member_does_not_outrank_its_departure():
    held = after(rules.reported_leave, ann(FAILED, 3, failure(3)), 6, record=Status.DEAD)
    assert state(held) == (LEFT, 6, end(3))
    assert held.effects.event is MemberLeft
    assert held.entry.version < departure(6).version  # so the witnesses' tags reach us

    once_forced = after(rules.verdict, refuted_force_leave())
    assert after(rules.reported_leave, once_forced, 6).entry == end(5)
    assert after(rules.reported_leave, ann(FAILED, 7, failure(7)), 6).status is FAILED


# Entries


def test_rule_22_a_node_outranks_its_own_end_so_that_its_next_crash_is_a_failure():
    held = hear_end(ann(ALIVE, 3), end(5), **OWN)
    assert held.effects.then is Then.REFUTE

    intent = JoinIntent(held.ltime + rules.NEXT_INTENT, "ann")
    assert intent.ltime == 7
    observer = after(rules.join_intent, ann(ALIVE, 3, end(5)), intent)
    assert after(rules.verdict, observer).status is FAILED  # although it never heard an answer

    assert hear_end(ann(ALIVE, 7), end(5), **OWN).effects.then is None
    assert hear_end(ann(ALIVE, 3), end(5), is_stored=True, **OWN).effects.then is None
    assert hear_end(ann(LEAVING, 3), end(5), is_own=True).effects.then is None
    assert hear_end(ann(ALIVE, 3), end(5)).effects.then is None


def test_rule_23_a_failure_rises_above_an_end_that_the_member_has_outlived():
    def failed(outlived):
        return ann(FAILED, 3, failure(3, age=1), outlived=outlived)

    risen = FAILED, 7, failure(7, age=1)
    assert state(hear_end(failed(5), end(5))) == risen
    assert hear_end(ann(FAILED, 9, failure(3), outlived=5), end(5)).entry == failure(9)
    assert hear_end(ann(ALIVE, 3, outlived=5), end(5)).entry == end(5)
    assert state(hear_end(failed(-1), end(5, age=20), started_at=AT - 10)) == risen

    assert hear_end(failed(-1), end(5, age=12), started_at=AT - 10).status is NONE
    assert hear_end(failed(None), end(5, age=20), started_at=AT - 10).status is NONE


def test_rule_24_any_other_end_is_taken_and_unlists_a_failed_member():
    held = hear_end(ann(FAILED, 3, failure(3)), departure(5))
    assert (held.status, held.entry) == (NONE, departure(5))
    assert held.effects == Effects(is_news=True, event=MemberReaped)

    alive = hear_end(ann(ALIVE, 3), departure(5))
    assert (alive.status, alive.entry, alive.departure) == (ALIVE, end(5), ANN)

    forced = hear_end(ann(LEFT, 5, departure(5), departure=ANN), end(6))
    assert (forced.entry, forced.departure, forced.effects.is_removal) == (end(6), None, True)
    assert not hear_end(ann(LEFT, 5, departure(5)), departure(6)).effects.is_removal
    assert not hear_end(ann(LEFT, 5, end(5)), end(6)).effects.is_removal


def test_rule_25_a_failure_that_shows_no_return_after_a_leave_becomes_an_end():
    def left(**fields):
        return ann(LEFT, 4, end(5), **fields)

    held = hear_failure(left(), failure(6))  # a stale verdict of release 0.9.0
    assert (state(held), held.effects) == ((LEFT, 4, end(6)), Effects(is_news=True))
    assert hear_failure(ann(LEFT, 6, end(5)), failure(7)).status is LEFT
    assert hear_failure(left(), failure(7)).status is FAILED

    saw_leave = leave(ann(ALIVE, 3), 4).left_at
    assert hear_failure(left(left_at=saw_leave), failure(9, age=1)).entry == end(9)
    assert leave(ann(ALIVE, 3), 4, is_backlog=True).left_at == -inf
    assert leave(left(), 6).left_at == -inf
    assert leave(left(), 6, is_forced=True).left_at == AT

    stored = LeaveIntent(7, "ann")
    assert state(hear_failure(ann(), failure(6), stored_intent=stored)) == (NONE, 0, end(6))
    assert hear_failure(ann(), failure(7), stored_intent=stored).status is FAILED
    assert hear_failure(ann(FAILED, 5), failure(6), stored_intent=stored).entry == failure(6)


def test_rule_25_a_stale_failure_does_not_make_a_voluntary_leave_look_forced():
    held = hear_failure(ann(LEFT, 5, departure(5, age=20)), failure(6))

    assert state(held) == (LEFT, 5, departure(6, age=20))


def test_rule_26_a_failure_that_we_missed_is_listed_if_it_is_admitted_and_not_expired():
    held = hear_failure(ann(), failure(6, age=20))
    assert state(held) == (FAILED, 6, failure(6, age=20))
    assert (held.info, held.gone_at) == (ANN, NOW - 20)
    assert held.effects == Effects(is_news=True, event=OldFailure)

    assert hear_failure(ann(), failure(6), refused=True) == ann()
    assert state(hear_failure(ann(), failure(6), is_due=True)) == (NONE, 0, failure(6))

    def listed():
        return ann(FAILED, 5, failure(5))

    same = hear_failure(listed(), failure(6, age=60), refused=True)
    assert (state(same), same.effects) == ((FAILED, 6, failure(6)), Effects(is_news=True))
    assert hear_failure(listed(), failure(6, age=61)).effects.event is OldFailure
    assert hear_failure(listed(), failure(6, age=61), is_due=True).status is NONE
    assert hear_failure(listed(), failure(6, info=SERF_ANN)).info == SERF_ANN
    assert hear_failure(ann(LEFT, 3, end(3)), failure(6), is_due=True).status is LEFT
    assert hear_failure(ann(FAILED, 9, failure(5)), failure(6)).ltime == 9
    assert hear_failure(ann(FAILED, 9, failure(5)), failure(6, age=61)).ltime == 9


@pytest.mark.parametrize("status", [ALIVE, LEAVING])
def test_rule_27_a_failure_entry_accuses_no_running_member(status):
    assert hear_failure(ann(status, 3), failure(9)) == ann(status, 3)


# Time


def test_rule_28_a_restarted_seed_has_a_status_time_above_its_last_leave():
    seed = after(rules.restarted, ann(ALIVE, 0), 7, **OWN)

    observer = after(rules.join_intent, ann(ALIVE, 0, end(5)), JoinIntent(seed.ltime, "ann"))
    assert after(rules.verdict, observer).status is FAILED  # it has only the seed's state
    assert after(rules.restarted, ann(ALIVE, 3), 7, **OWN).ltime == 3


def test_rule_29_a_member_that_still_answers_a_minute_after_its_leave_is_alive():
    leaving = ann(LEAVING, 5, gone_at=NOW)

    def status(later, record):
        return after(rules.answered, replace(leaving), now=NOW + later, record=record).status

    assert status(61, Status.ALIVE) is ALIVE
    assert status(60, Status.ALIVE) is LEAVING
    assert status(61, Status.SUSPECT) is LEAVING
    assert after(rules.answered, leaving, now=NOW + 61, **OWN).status is LEAVING


@pytest.mark.parametrize("status", [NONE, LEFT, FAILED])
def test_rule_29_an_answer_that_comes_after_the_verdict_changes_nothing(status):
    assert after(rules.answered, ann(status, 5), record=Status.ALIVE) == ann(status, 5)


def test_rule_30_a_forgotten_member_keeps_its_entry_without_tags():
    held = after(rules.forget, ann(LEFT, 5, departure(5)))
    assert (held.status, held.entry, held.effects) == (NONE, end(5), Effects(event=MemberReaped))

    assert after(rules.forget, ann(FAILED, 5, failure(5))).entry == failure(5)


@pytest.mark.parametrize(("met_ltime", "is_older"), [(6, True), (5, False)])
def test_rule_31_an_end_predates_our_start_only_if_its_lamport_time_agrees(met_ltime, is_older):
    known = {"started_at": AT - 10, "met_ltime": met_ltime}

    accused = after(rules.verdict, ann(ALIVE, 3, end(5, age=20), outlived=-1), **known)
    assert accused.status is (FAILED if is_older else LEFT)

    failed = hear_end(ann(FAILED, 3, failure(3), outlived=-1), end(5, age=20), **known)
    assert failed.status is (FAILED if is_older else NONE)

    returned = after(rules.verdict, ann(ALIVE, 3, end(5, age=20), outlived=5), **known)
    assert returned.status is FAILED
