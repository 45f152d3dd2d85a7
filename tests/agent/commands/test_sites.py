"""What commands say about other datacenters on standard error. Output and statuses stay."""

import pytest

from tests.agent.commands.fake_agent import Answer, event, member

ON_SERVER = "Run this on a server: e1\n"
NO_PATH = "rpc error making call: No path to datacenter"


def stage(fake, *, is_server=False, **states):
    fake.set_members(member("e0", 4, role="consul"), member("e1", role="consul"), member("e2"))
    fake.answer("/v1/agent/self", Answer.of({"Config": {"Server": is_server}}))
    others = [{"Name": name, "State": state} for name, state in states.items()]
    fake.answer("/v1/agent/overview", Answer.of({"Datacenter": "east", "Datacenters": others}))


@pytest.mark.parametrize("is_server", [False, True])
@pytest.mark.parametrize(("command", "code"), [("members -wan", 2), ("explain -wan w1.west", 1)])
def test_a_client_names_a_live_server_for_the_wan_pool(fake, gossip, command, code, is_server):
    stage(fake, is_server=is_server)
    fake.answer("/v1/agent/members", Answer.of([]))
    fake.answer("/v1/agent/members/w1.west/explain", Answer(404, b"Unknown member"))
    result = gossip(*command.split())
    assert (result.code, result.out, ON_SERVER in result.err) == (code, "", not is_server)


@pytest.mark.parametrize("states", [{}, {"west": "lost"}])
def test_the_history_of_a_client_lacks_the_servers_of_other_datacenters(fake, gossip, states):
    stage(fake, **states)
    fake.answer(
        "/v1/agent/history",
        Answer.of(
            {
                "Entries": [],
                "Rollouts": [],
                "Retained": [],
                "Events": [],
                "Since": "2026-01-01T00:00:00Z",
            }
        ),
    )
    result = gossip("history")
    assert (result.code, result.out, ON_SERVER in result.err) == (0, "", bool(states))


def test_a_warning_of_the_agent_is_printed(fake, gossip):
    headers = {"X-Gossip-Warning": '"dc" - Ignored', "X-Consul-Index": "1"}
    fake.answer("/v1/event/list", Answer(200, b"[]", headers))
    result = gossip("watch", "-type=event", "-datacenter=west")
    assert result == (0, "[]\n", 'Warning: "dc" - Ignored\n')


@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("west", '"west" is lost'),
        ("wets", 'no datacenter "wets"'),
        ("old", "genuine Consul"),
        ("gone", "`gossip force-leave -wan"),
    ],
)
def test_no_path_gets_its_cause(fake, gossip, name, cause):
    stage(fake, west="lost", old="alive", gone="left")
    fake.answer("/v1/event/fire/x", Answer(500, NO_PATH.encode()))
    result = gossip("event", f"-datacenter={name}", "x")
    assert (result.code, NO_PATH in result.err, cause in result.err) == (1, True, True)


def test_no_path_to_one_of_all_datacenters_gets_its_cause(fake, gossip):
    stage(fake, old="alive")
    fired = event(1) | {"Datacenters": {"old": {"Error": NO_PATH}}}
    fake.answer("/v1/event/fire/x", Answer(502, Answer.of(fired).body))
    result = gossip("event", "-datacenter=*", "x")
    assert (result.code, "genuine Consul" in result.err) == (2, True)


def test_a_silent_one_of_all_datacenters_gets_a_next_step(fake, gossip):
    fired = event(1) | {"Datacenters": {"west": {"Error": "no answer within 10s"}}}
    fake.answer("/v1/event/fire/x", Answer(502, Answer.of(fired).body))
    result = gossip("event", "-datacenter=*", "x")
    assert (result.code, '`gossip top` shows whether "west"' in result.err) == (2, True)


def test_receipts_are_read_at_one_datacenter(fake, gossip):
    result = gossip("receipts", "-datacenter=*", "deploy")
    assert (result.code, "one datacenter at a time" in result.err, fake.requests) == (1, True, [])


def test_force_leave_of_a_client_in_the_wan_pool_suggests_no_live_server(fake, gossip):
    fake.set_members(member("e1.east", role="consul"))
    result = gossip("force-leave", "-wan", "e5.east")
    assert (result.code, "e1.east" in result.err, "without -wan" in result.err) == (1, False, True)


def test_force_leave_in_the_wan_pool_suggests_the_full_name_of_a_failed_server(fake, gossip):
    fake.set_members(member("x1.east"), member("x1.west", 4), member("x10.west", 4))
    code, _, err = gossip("force-leave", "-wan", "x1")
    assert (code, 'did you mean "x1.west"?' in err, "without -wan" in err) == (1, True, False)


def test_force_leave_says_that_a_member_is_alive(fake, gossip):
    stage(fake)
    assert gossip("force-leave", "e0") == (0, "", "")
    result = gossip("force-leave", "e2")
    assert (result.code, result.out, "listed as alive" in result.err) == (0, "", True)
