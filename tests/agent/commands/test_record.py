"""``gossip record save`` on a real agent, and ``python -m simulations replay`` on its file."""

import json
import subprocess
import sys
import zlib
from base64 import b64encode

import pytest
import pytest_asyncio

from agent.cli import main
from gossip import Cluster, Config, __version__
from gossip.recording.format import MAGIC, read, write
from simulations.__main__ import main as simulations
from simulations.local.wait import eventually
from tests.agent.commands.fake_agent import Answer

pytestmark = pytest.mark.slow

KEY = b"sixteen byte key"
SETTINGS = {
    "encrypt": b64encode(KEY).decode(),
    "gossip_lan": {"probe_interval": "200ms", "probe_timeout": "100ms"},
}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def incident(server, tmp_path_factory):
    """The record of an agent that saw a member fail, and the changes that the agent serves."""

    async def changes():
        return (await server.call("GET", "/v1/agent/changes")).json()

    async def failed():
        last = [change for change in await changes() if change["Member"] == "web-3"][-1]
        return last["After"] == "failed"

    own = (await server.call("GET", "/v1/agent/members")).json()[0]
    tags = {"role": "node", "dc": "dc1"}
    async with Cluster(
        Config.lan("web-3", bind="127.0.0.1", port=0, keys=(KEY,), tags=tags)
    ) as web:
        await web.fire("deploy", b"confidential")
        await web.join([f"{own['Addr']}:{own['Port']}"])
    await eventually(failed, within=60, what="the failure")
    path = tmp_path_factory.mktemp("record") / "incident.rec"
    assert main(["record", "save", str(path)]) == 0
    return path, await changes()


@pytest.fixture
def replay(capsys):
    def run(*arguments):
        code = simulations(["replay", *map(str, arguments)])
        return code, "".join(capsys.readouterr())

    return run


def test_the_record_replays_to_the_agents_changes(incident, replay):
    path, served = incident
    code, out = replay(path, "--json")
    result, keys = json.loads(out), ("Member", "Before", "After", "Text", "Next")
    assert (code, result["Difference"]) == (0, None)
    assert [[change[key] for key in keys] for change in result["Earlier"] + result["Changes"]] == [
        [change[key] for key in keys] for change in served
    ]
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("flags", "kept"),
    [
        ([], [b"web-3", b"127.0.0.1"]),
        (["-payloads"], [b"confidential", b"web-3", b"127.0.0.1"]),
        (["-anonymous"], []),
    ],
)
@pytest.mark.usefixtures("incident")
def test_flags_choose_what_the_file_reveals(gossip, replay, tmp_path, flags, kept):
    assert gossip("record", "save", *flags, str(tmp_path / "a")).code == 0
    content = zlib.decompress((tmp_path / "a").read_bytes()[len(MAGIC) + 1 :])
    texts = KEY, b64encode(KEY), b"confidential", b"web-3", b"127.0.0.1"
    assert [text for text in texts if text in content] == kept
    assert "Exact" in replay(tmp_path / "a")[1]


@pytest.mark.parametrize("flags", [[], ["-wan", "-anonymous"]])
@pytest.mark.usefixtures("incident")
def test_the_record_replays_in_a_fresh_process(gossip, tmp_path, flags):
    assert gossip("record", "save", *flags, str(tmp_path / "a")).err == ""
    command = [sys.executable, "-m", "simulations", "replay", tmp_path / "a", "--json"]
    result = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    assert (result["Difference"], result["Release"]) == (None, __version__)


def test_a_record_that_ends_early_is_saved_with_a_warning(incident, fake, gossip, replay, tmp_path):
    header, *rest = read(incident[0].read_bytes())
    paused = write([header | {"paused": "too large\x1b"}, *rest])
    end = json.loads(replay(incident[0], "--json")[1])["End"]
    for data, warning in (
        (paused, f"ends at {end}, because the recorder is paused: too large\\x1b"),
        (paused[:-1], "cannot be replayed"),
    ):
        fake.answer("/v1/agent/record", Answer(body=data))
        code, _, err = gossip("record", "save", str(tmp_path / "a"))
        assert (code, (tmp_path / "a").read_bytes()) == (0, data)
        assert warning in err


def test_explain_until_and_set(incident, replay):
    path, served = incident
    failure = next(change for change in served if change["After"] == "failed")
    assert failure["Text"] in replay(path, "--explain", "web-3")[1]
    assert "no change of a\\x1b" in replay(path, "--explain", "a\x1b")[1]
    assert "web-3" not in replay(path, "--until", 0)[1]
    assert "failed" not in replay(path, "--until", served[1]["Time"][11:-1])[1]
    code, out = replay(path, "--set", "suspicion_mult=100")
    assert code == 0
    assert "first difference" in out
    assert "Failed as recorded: web-3" in out


def test_mistakes_are_reported(incident, gossip, replay, tmp_path):
    both = gossip("record", "save", "-payloads", "-anonymous", str(tmp_path / "a"))
    assert "cannot keep payloads" in both.err
    assert "not a regular file" in gossip("record", "save", str(tmp_path)).err
    assert replay(tmp_path / "a")[0] == 2
    assert "not a record" in replay(__file__)[1]
    assert "not between" in replay(incident[0], "--set", "suspicion_mult=0")[1]


def test_a_step_that_never_ends_is_interrupted(incident, replay, monkeypatch):
    def endless(*_):
        while True:
            pass

    monkeypatch.setattr("simulations.replay.limits.STEP_TIMEOUT", 0.1)
    monkeypatch.setattr("simulations.replay.player.Player.play", endless)
    code, out = replay(incident[0])
    assert code == 2
    assert "one step took more than" in out


@pytest.mark.parametrize(
    "options", [["--explain=web-3", "--set=suspicion_mult=9"], ["--steps", "--until=1", "--json"]]
)
def test_record_replay_gives_what_the_simulator_gives(incident, replay, gossip, options):
    path, _ = incident
    code, out, err = gossip("record", "replay", str(path), *options)

    assert (code, out + err) == replay(path, *options)


@pytest.mark.parametrize("option", ["-set=foo=1", "-set=suspicion_mult=many", "-until=noon"])
def test_record_replay_shows_its_own_usage_for_an_invalid_value(option, capsys):
    with pytest.raises(SystemExit) as stop:
        main(["record", "replay", option, "incident.rec"])

    usage, error = capsys.readouterr().err.split("\n", 1)
    assert usage.startswith("usage: gossip record replay ")
    assert error.startswith("gossip record replay: error: ")
    assert stop.value.code == 2


def test_simulate_replay_shows_its_own_usage_for_an_invalid_value(capsys):
    with pytest.raises(SystemExit):
        main(["simulate", "replay", "--set=foo=1", "incident.rec"])

    assert capsys.readouterr().err.startswith("usage: gossip simulate replay ")
