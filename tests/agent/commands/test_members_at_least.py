"""``gossip members -at-least``, at an agent that ignores every selector, as older ones do."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.agent.commands.fake_agent import Answer, member

PATH = "/v1/agent/members"
POOL = [member("a", app="web"), member("b", 4, app="web"), member("c", 2), member("d")]


def names(out):
    return [line.split()[0] for line in out.splitlines()[1:]]


@pytest.mark.parametrize(
    ("flags", "code", "listed"),
    [
        ("-at-least=2", 0, "ad"),
        ("-at-least=3", 2, "ad"),
        ("-at-least=2 -where=app=web", 2, "a"),
        ("-at-least=2 -status=alive|failed -wan -detailed", 0, "ad"),
        ("-at-least=1 -member=b", 2, ""),
        ("-at-least=1 -member=d -member=later", 0, "d"),
        ("-at-least=3 -wait=10ms", 2, "ad"),
    ],
)
def test_it_counts_and_lists_the_live_members_that_match(fake, gossip, flags, code, listed):
    fake.members = POOL
    result = gossip("members", *flags.split())

    assert (result.code, names(result.out)) == (code, list(listed))
    assert (f"saw {len(listed)} of at least" in result.err) == bool(code)


@pytest.mark.parametrize(
    "flags",
    [
        "-wait=1s",
        "-at-least=0",
        "-at-least=",
        "-at-least=1 -wait=30",
        "-at-least=1 -wait=",
        "-at-least=1 -wait=-1s",
        "-at-least=1 -watch",
        "-at-least=1 -agreement",
        "-at-least=1 -status=failed",
    ],
)
def test_bad_flags_send_nothing(fake, gossip, flags):
    result = gossip("members", *flags.split())

    assert (result.code, fake.requests) == (1, [])
    assert "-at-least" in result.err or "-wait" in result.err


def test_it_waits_with_one_blocking_query(fake, gossip):
    def join_later():
        fake.wait_for_request(2, PATH)
        fake.set_members(*POOL, member("e"))

    fake.members = POOL
    with ThreadPoolExecutor() as threads:
        threads.submit(join_later)
        result = gossip("members", "-at-least=3", "-wait=1m")

    assert (result.code, names(result.out), result.err) == (0, list("ade"), "")
    assert [request.query.get("index") for request in fake.requests] == [None, "1"]


def test_it_waits_for_an_agent_that_is_not_up_and_for_a_list_without_index(
    fake, gossip, monkeypatch
):
    pauses = []
    monkeypatch.setattr("agent.commands.support.member_wait.time.sleep", pauses.append)
    fake.answer(PATH, Answer(drop=True), Answer(503), Answer.of(POOL[:1]), Answer.of(POOL))
    result = gossip("members", "-at-least=2", "-wait=1m")

    assert (result.code, result.err.count("trying again"), pauses) == (0, 1, [0.25, 0.25, 1])


def test_no_agent_is_an_error_and_a_refusal_ends_the_wait(fake, gossip, ports):
    result = gossip("members", "-at-least=1", "-wait=10ms", f"-http-addr=127.0.0.1:{ports.take()}")
    assert (result.code, "cannot connect" in result.err) == (1, True)
    fake.answer(PATH, Answer(403, b"ACL not found"))
    assert gossip("members", "-at-least=1", "-wait=1h").code == 1
