"""How long a fire with ``?id=`` waits for other members, and that a used ID is still refused."""

import uuid

import pytest

from agent.delivery.id_lists import PLACES, SPREAD_TIME
from agent.delivery.retries import Retries
from agent.delivery.witnesses import PATIENCE
from gossip.calls.reports import TIMEOUT, Reports
from gossip.driver.channel import Channel
from gossip.retained.retained_events import MAX_WAIT
from tests.agent.released.machines import new_machines

pytestmark = pytest.mark.slow

USED = "7c9e6679-7425-40de-944b-e07fc1f90ae7"
FAR = 0.04
"""Seconds to a distant member, in one direction."""


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made


@pytest.fixture
def asked(monkeypatch):
    """The witness of each question for a report."""
    witnesses, ask = [], Reports.ask

    async def record(self, member, question):
        witnesses.append(member)
        return await ask(self, member, question)

    monkeypatch.setattr(Reports, "ask", record)
    return witnesses


@pytest.fixture
def last_release(monkeypatch):
    """Witnesses ignore the wish for a list of IDs, as those of 0.9.9 do."""
    report = Retries.report

    def report_less(self, question, given):
        return report(self, question._replace(wants_ids=False), given)

    monkeypatch.setattr(Retries, "report", report_less)


def fire(machines, at, ident, payload=b"v2", query=""):
    return machines.request(at, "PUT", f"/v1/event/fire/deploy?id={ident}&{query}", payload)[0]


def start_pool(machines, older=("a",), newer=("new",), **settings):
    """The `older` members have logged the ID `USED`, and the `newer` ones have skipped it."""
    for name in older:
        machines.start(name, join=None if name == "a" else "a", **settings)
    assert fire(machines, "a", USED, b"v1") == 200
    machines.wait(5)
    for name in newer:
        machines.start(name, join="a", **settings)
    machines.wait(5)


def seconds_of_fires(machines, count, query=""):
    """Return the time that each of some fires with a new ID takes at "new"."""
    seconds = []
    for _ in range(count):
        began = machines.fleet.now
        assert fire(machines, "new", uuid.uuid4(), query=query) == 200
        seconds.append(machines.fleet.now - began)
    return seconds


def move_away(machines, name):
    def distance(one, other):
        return FAR if name in {one.name, other.name} else 0

    machines.fleet.loop.network.distance = distance


def cut_power(machines, *names):
    for name in names:
        machines.run(machines.fleet.kill(name, power=True))


def get_lists(machines):
    """Let "new" fire for the first time, and so get the lists of its witnesses."""
    seconds_of_fires(machines, 1)
    machines.wait(1)


def many(count):
    return [f"m{number}" for number in range(count)]


# A used ID is refused


@pytest.fixture(params=["first fire", "later fire"])
def before_fire(request):
    return get_lists if request.param == "later fire" else lambda _machines: None


def test_an_id_that_lingers_only_at_a_distant_member_is_refused(machines, before_fire):
    start_pool(machines, newer=("near",), event_retention=60.0)
    machines.wait(70)
    machines.start("new", join="a", event_retention=60.0)
    move_away(machines, "a")
    before_fire(machines)

    assert fire(machines, "new", USED) == 409


def test_an_id_that_the_nearest_member_has_evicted_is_refused(machines, before_fire):
    machines.start("a")
    machines.start("small", join="a", event_log_size=4096)
    assert fire(machines, "a", USED, b"v1") == 200
    for _ in range(30):
        assert fire(machines, "a", uuid.uuid4()) == 200
    machines.wait(5)
    machines.start("new", join="a")
    move_away(machines, "a")
    before_fire(machines)

    assert fire(machines, "new", USED) == 409


def test_an_id_that_the_nearest_member_has_not_received_yet_is_refused(machines, before_fire):
    machines.start("a")
    machines.start("behind", join="a")
    machines.wait(5)
    machines.fleet.loop.network.cut("cut", lambda x, y: {x.name, y.name} == {"a", "behind"})
    assert fire(machines, "a", USED, b"v1") == 200
    machines.start("new", join="a")
    move_away(machines, "a")
    before_fire(machines)

    assert fire(machines, "new", USED) == 409


def test_the_id_of_a_hidden_event_is_refused(machines, before_fire):
    machines.start("a", event_retention=5.0)
    assert fire(machines, "a", USED, b"v1", "node=nobody") == 200
    machines.wait(70)
    machines.start("new", join="a")
    before_fire(machines)

    assert fire(machines, "new", USED) == 409


def test_a_lingering_id_is_refused_long_after_the_join(machines, before_fire):
    start_pool(machines, event_retention=60.0)
    before_fire(machines)
    machines.wait(200)

    assert [fire(machines, at, USED) for at in ("a", "new")] == [409, 409]


def test_a_restart_does_not_free_a_used_id(machines, before_fire):
    start_pool(machines)
    machines.stop("new")
    machines.start("new", join="a")
    before_fire(machines)

    assert fire(machines, "new", USED) == 409


def test_an_id_is_free_once_the_witnesses_have_dropped_it(machines):
    start_pool(machines, event_log_size=4096)
    get_lists(machines)
    for _ in range(30):
        assert fire(machines, "a", uuid.uuid4()) == 200

    assert fire(machines, "new", USED) == 200


@pytest.mark.parametrize(("caller", "called"), [("a", "m0"), ("m0", "a")])
def test_a_merge_with_another_pool_renews_the_lists(machines, caller, called):
    """The older members get the other pool's event, but "new" skips it."""
    machines.start("m0")
    for name in many(PLACES)[1:]:
        machines.start(name, join="m0")
    machines.wait(5)
    machines.start("a")
    assert fire(machines, "a", ident := uuid.uuid4(), b"v1") == 200
    assert fire(machines, "m0", uuid.uuid4()) == 200
    machines.wait(5)
    machines.start("new", join="m0")
    get_lists(machines)
    machines.wait(2 * SPREAD_TIME)

    machines.gossip(caller, f"join {machines.ip(called)}")
    machines.wait(60)

    assert [fire(machines, at, ident) for at in ("m0", "new")] == [409, 409]


def test_a_list_is_fetched_again_in_case_its_witness_was_behind(machines):
    machines.start("a")
    machines.start("behind", join="a")
    machines.wait(5)
    network = machines.fleet.loop.network
    network.cut("cut", lambda x, y: {x.name, y.name} == {"a", "behind"})
    assert fire(machines, "a", USED, b"v1") == 200
    machines.start("new", join="a")
    get_lists(machines)
    network.mend("cut")
    machines.wait(SPREAD_TIME)
    machines.stop("a")

    assert [fire(machines, at, USED) for at in ("behind", "new")] == [409, 409]


def test_a_member_that_was_down_at_the_first_fire_is_asked_after_its_return(machines):
    start_pool(machines, newer=("b", "new"))
    machines.stop("a")
    get_lists(machines)
    machines.start("a", join="b")

    assert fire(machines, "new", USED) == 409


@pytest.mark.parametrize("seconds", [0, TIMEOUT + 1, 60])
def test_a_witness_that_was_silent_counts_again_once_it_answers(machines, seconds):
    start_pool(machines)
    machines.pause("a")
    seconds_of_fires(machines, 2)
    machines.wait(seconds)
    machines.resume("a")
    machines.until(lambda: machines.members("new")["a"] == "alive", within=60)
    machines.wait(1)

    assert fire(machines, "new", USED) == 409


@pytest.mark.usefixtures("last_release")
def test_a_witness_of_the_last_release_is_asked_at_each_fire(machines):
    start_pool(machines)
    get_lists(machines)

    assert fire(machines, "new", USED) == 409


def test_so_is_a_witness_with_too_many_ids_to_list(machines, monkeypatch):
    monkeypatch.setattr("agent.delivery.id_lists.MAX_IDS", 1)
    start_pool(machines, newer=())
    assert fire(machines, "a", uuid.uuid4()) == 200
    machines.start("new", join="a")
    get_lists(machines)

    assert fire(machines, "new", USED) == 409


# A new ID does not wait


def test_an_agent_asks_nobody_at_rest_and_nobody_about_a_new_id(machines, asked):
    start_pool(machines, older=("a", "b"))
    machines.wait(2 * SPREAD_TIME)
    assert asked == []
    get_lists(machines)
    machines.wait(SPREAD_TIME)
    asked.clear()

    for _ in range(5):
        seconds_of_fires(machines, 3)
        assert fire(machines, "a", uuid.uuid4()) == 200
        machines.wait(SPREAD_TIME)

    assert asked == []


@pytest.mark.parametrize("trouble", [cut_power, move_away])
def test_a_witness_that_has_listed_its_ids_delays_no_fire(machines, trouble):
    start_pool(machines, older=("a", "b"))
    get_lists(machines)
    trouble(machines, "a")

    assert max(seconds_of_fires(machines, 20)) < FAR
    assert fire(machines, "new", USED) == 409


@pytest.mark.parametrize("release", ["this release", "last_release"])
def test_many_dead_members_do_not_delay_one_fire_after_another(machines, request, release):
    if release == "last_release":
        request.getfixturevalue(release)
    start_pool(machines, newer=(*many(18), "new"))
    cut_power(machines, *many(15))
    seconds = []

    for _ in range(100):
        seconds += seconds_of_fires(machines, 1)
        machines.wait(0.2)

    assert [one for one in seconds if one > FAR] == pytest.approx([PATIENCE], abs=FAR)


def test_other_members_are_asked_if_no_witness_has_answered(machines, asked):
    start_pool(machines, older=("a", *many(PLACES)))
    machines.fleet.loop.network.cut("cut", lambda x, y: "new" in {x.name, y.name})
    seconds_of_fires(machines, 1)
    silent = set(asked)
    machines.fleet.loop.network.cut("dead", lambda x, y: bool(silent & {x.name, y.name}))
    machines.fleet.loop.network.mend("cut")

    assert (len(silent), fire(machines, "new", USED)) == (PLACES, 409)


@pytest.mark.usefixtures("last_release")
@pytest.mark.parametrize(("query", "usual"), [("", 0), ("retain", MAX_WAIT + FAR)])
def test_a_witness_of_the_last_release_delays_one_fire_when_it_dies(machines, query, usual):
    """Retaining also waits for the dead member's copy, with or without an ID."""
    start_pool(machines, newer=("b", "new"))
    get_lists(machines)
    cut_power(machines, "a")

    seconds = seconds_of_fires(machines, 2, query)

    assert seconds == pytest.approx([usual + PATIENCE, usual], abs=FAR)


def test_a_suspected_member_delays_no_fire(machines):
    start_pool(machines, newer=("b", "new"))
    cut_power(machines, "a")
    machines.until(lambda: machines.fleet.monitor("new").agent.cluster.internals.suspects("a"))

    assert max(seconds_of_fires(machines, 1)) < FAR


@pytest.mark.usefixtures("last_release")
def test_a_distant_member_is_dialed_once(machines, monkeypatch):
    start_pool(machines, older=("a", "b"))
    move_away(machines, "b")
    dialed = []

    def record(reader, writer, *arguments):
        dialed.append(writer.get_extra_info("peername")[0])
        return Channel(reader, writer, *arguments)

    monkeypatch.setattr("gossip.calls.asking.Channel", record)
    for _ in range(20):
        seconds_of_fires(machines, 2)
        machines.wait(FAR)

    assert dialed.count(machines.ip("b")) == 1
