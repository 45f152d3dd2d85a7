"""A retained event that another datacenter has skipped: overview, history and notifications."""

import json
from collections import defaultdict

import pytest

from agent.delivery.debts import Debts, Skip
from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

EVENT_ID = "0b6f7c1e-52d3-4a0e-9c55-7d1f3e8a2b90"
SKIP = Skip(EVENT_ID, "deploy", "west", "Permission denied")
HEADLINE = "Datacenter west has skipped the retained event deploy"


class Home:
    """The machines of the datacenter that has fired the event, and the skips that each knows."""

    def __init__(self, machines, monkeypatch):
        self.machines = machines
        self._skips = defaultdict(list)
        self._listeners = defaultdict(list)
        here = machines.fleet.loop.here
        monkeypatch.setattr(Debts, "skips", lambda _: self._skips[here().name])
        monkeypatch.setattr(
            Debts, "listen", lambda _, callback: self._listeners[here().name].append(callback)
        )

    def tell(self, names, *skips):
        for name in names:
            self._skips[name] = list(skips)
            for listener in self._listeners[name]:
                listener()

    def messages(self):
        return [one for one in self.machines.fleet.inbox if one.kind == "skipped"]

    def states(self):
        return [one.state for one in self.messages()]

    def entries(self, name, query=""):
        found = self.machines.get(name, f"/v1/agent/history{query}")["Entries"]
        return [one for one in found if one["Kind"] == "skipped"]


@pytest.fixture
def home(monkeypatch):
    with new_machines() as machines:
        machines.fleet.tuning |= {"probe_interval": 5.0, "gossip_interval": 0.5}
        yield Home(machines, monkeypatch)


def start_three(machines):
    machines.start("a")
    machines.start("b", join="a")
    machines.start("c", join="a")


def test_a_skip_notifies_once_and_ends_when_it_leaves_the_list(home):
    machines = home.machines
    start_three(machines)
    home.tell("ab", SKIP)
    machines.wait(60)
    home.tell("c", SKIP)  # it learns late
    machines.wait(30)

    (message,) = home.messages()
    for words in (HEADLINE, EVENT_ID, "Permission denied", "fire it again with a new ID"):
        assert words in message.text
    for name in "abc":
        seen = machines.get(name, "/v1/agent/overview")
        assert (seen["State"], seen["Headline"]) == ("deployment", HEADLINE)
        assert [one["ID"] for one in home.entries(name)] == [message.id]

    home.tell("abc")
    machines.wait(30)
    assert home.states() == ["open", "resolved"]
    assert home.messages()[1].text.startswith("Closed")
    assert machines.get("a", "/v1/agent/overview")["State"] == "well"


def test_a_restart_neither_ends_nor_repeats_the_alarm(home):
    machines = home.machines
    start_three(machines)
    home.tell("abc", SKIP)
    machines.until(home.messages)
    machines.stop("c")
    home.tell("c")  # it has not read its log yet
    machines.start("c", join="a")
    machines.wait(20)
    home.tell("c", SKIP)
    machines.wait(80)
    assert home.states() == ["open"]
    assert [one["End"] for one in home.entries("c")] == [None]


def test_an_agent_that_starts_with_an_outdated_skip_sends_nothing(home):
    machines = home.machines
    start_three(machines)
    machines.stop("c")
    home.tell("ab", SKIP)
    machines.until(home.messages)
    home.tell("ab")
    machines.wait(90)
    home.tell("c", SKIP)
    machines.start("c", join="a")
    machines.wait(30)
    home.tell("c")
    machines.wait(60)
    assert home.states() == ["open", "resolved"]


def test_a_skip_that_went_during_a_restart_is_closed(home):
    machines = home.machines
    machines.start("a")
    home.tell("a", SKIP)
    machines.until(home.messages)
    machines.stop("a")
    home.tell("a")
    machines.start("a")
    machines.until(lambda: home.states() == ["open", "resolved"], within=90)


def test_names_and_reasons_stay_text(home):
    machines = home.machines
    machines.start("a")
    odd = Skip(EVENT_ID, "@channel\udcff{0}", "west", "<!here> \x1b[2J" + "x" * 9000)
    home.tell("a", odd, SKIP._replace(datacenter="south"))
    machines.until(lambda: len(home.messages()) == 2)
    for message in home.messages():
        assert not any(part in message.text for part in ("@channel", "<!here>", "\x1b"))
        assert message.text.endswith("with a new ID, for all datacenters.")
    assert "\x1b" not in machines.gossip("a", "history")
    headline = machines.get("a", "/v1/agent/overview")["Headline"]
    assert headline == "Retained events were skipped by south and west"


def test_a_token_that_may_not_read_the_event_gets_neither_its_name_nor_the_reason(home):
    machines = home.machines
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    machines.start("a", **SERVER, **acls)
    machines.wait(5)
    rules = 'agent "" { policy = "read" } node "" { policy = "read" }'
    machines.put("a", "/v1/acl/create?token=master", {"ID": "reader", "Rules": rules})
    home.tell("a", SKIP)
    machines.wait(1)

    assert (len(home.entries("a", "?token=master")), home.entries("a", "?token=reader")) == (1, [])
    seen = json.dumps(machines.get("a", "/v1/agent/overview?token=reader"))
    assert "skipped by west" in seen
    assert not any(secret in seen for secret in ("event deploy", EVENT_ID, SKIP.reason))
