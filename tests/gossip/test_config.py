"""Config validation: the constructor's errors name the setting and its value."""

import re
import subprocess
import sys
from base64 import b64decode, b64encode
from dataclasses import fields
from typing import Any
lazy from pathlib import Path

import pytest

from agent.commands.keygen import new_key
from gossip import Config, ConfigError, ConfigTypeError, settings
from tests import ROOT

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"name": ""}, "name '' is not 1 to 255 bytes long"),
        ({"name": None}, "name None is not text"),
        ({"name": "\ud800"}, r"name '\ud800' cannot be encoded as UTF-8"),
        ({"label": b"pool"}, "label b'pool' is not text"),
        ({"label": "\ud800"}, r"label '\ud800' cannot be encoded as UTF-8"),
        ({"bind": "localhost"}, "bind 'localhost' is not an IP address"),
        ({"bind": None}, "bind None is not text"),
        ({"advertise": ""}, "advertise '' is not an IP address"),
        ({"port": "7946"}, "port '7946' is not a whole number"),
        ({"port": None}, "port None is not a whole number"),
        ({"port": True}, "port True is not a whole number"),
        ({"indirect_checks": 1.5}, "indirect_checks 1.5 is not a whole number"),
        ({"probe_interval": "1s"}, "probe_interval '1s' is not a number"),
        ({"probe_interval": -1}, "probe_interval -1 is not between 0.01 and 3600"),
        ({"reconnect_timeout": None}, "reconnect_timeout None is not a number"),
        ({"tcp_ping": "no"}, "tcp_ping 'no' is not True or False"),
        ({"tags": ["web"]}, "tags ['web'] are list, not a mapping"),
        ({"tags": {"port": 80}}, "'port' of tags, 80 is int, not str"),
        ({"tags": {80: "port"}}, "a name of tags, 80 is int, not str"),
        ({"keys": b"0123456789abcdef"}, "keys are bytes, not a tuple of bytes"),
        ({"keys": (5,)}, "an encryption key is int, not bytes"),
        ({"keys": ("0123456789abcdef",)}, "gossip keygen: key size must be 16, 24 or 32 bytes"),
        ({"keys": "my password"}, "a key is not the text of gossip keygen: key is not base64"),
        ({"keys": ""}, "not the text of gossip keygen"),  # it must not turn encryption off
        ({"keys": (b"A" * 43 + b"=\n",)}, "45 bytes, not 16, 24 or 32; it is still base64"),
        ({"keys": (b"0123",)}, "an encryption key has 4 bytes, not 16, 24 or 32"),
    ],
)
def test_constructor_error_names_the_setting(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        Config(**({"name": "one"} | settings))

    assert message in str(caught.value)


def test_a_key_is_decoded_only_if_it_is_a_str() -> None:
    text = new_key()
    key = b64decode(text)
    short = b64encode(bytes(16))  # as bytes, this is a key of 24

    assert Config.lan("one", keys=f"{text}\n") == Config.lan("one", keys=(key,))
    assert Config.lan("one").replace(keys=(text, short)).keys == (key, short)


def test_compatible_numeric_types_are_accepted() -> None:
    config = Config.lan("one", probe_interval=2, advertise_port=None, advertise=None)

    assert config.probe_interval == 2


def test_surrogate_escaped_name_is_accepted() -> None:
    assert Config.lan("host-\udc80").name == "host-\udc80"


@pytest.mark.parametrize(
    "mistake",
    [
        {"port": "7946"},
        {"port": True},
        {"name": None},
        {"bind": 5},
        {"tcp_ping": "no"},
        {"tags": ["web"]},
        {"tags": {"port": 80}},
        {"keys": b"0123456789abcdef"},
        {"keys": (None,)},
    ],
)
def test_a_wrong_type_is_a_type_error_and_still_a_config_error(mistake: dict[str, Any]) -> None:
    with pytest.raises(TypeError) as caught:
        Config(**({"name": "one"} | mistake))

    assert isinstance(caught.value, ConfigTypeError | ConfigError)


def test_a_wrong_value_is_no_type_error() -> None:
    with pytest.raises(ConfigError) as caught:
        Config.lan("one", port=70000)

    assert not isinstance(caught.value, TypeError)


def test_the_profiles_take_every_setting_with_its_type() -> None:
    settings_of_config = {field.name: field.type for field in fields(Config)}
    del settings_of_config["name"]
    settings_of_config["keys"] = tuple[bytes | str, ...] | str  # they are stored as bytes

    assert settings.Settings.__annotations__ == settings_of_config
    assert settings.Changes.__annotations__.keys() - settings.Settings.__annotations__ == {"name"}


def test_help_describes_every_setting() -> None:
    # In another process, because the loader that pytest uses for modules has no sources.
    program = "import gossip, pydoc; print(pydoc.plain(pydoc.render_doc(gossip.Config)))"
    shown = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True
    ).stdout

    assert "port: Port for both; 0 lets the system choose one." in shown
    for field in fields(Config):
        assert re.search(rf"^ \|  +{field.name}: [A-Z]", shown, re.MULTILINE), field.name


PROGRAM = """
from typing import assert_type

from gossip import Cluster, Config, Event, MemberFailed, MemberJoined, Subscription, UserEvent


async def right(cluster: Cluster) -> None:
    Config.lan("one", bind="127.0.0.1", port=0, tags={"role": "web"}).replace(name="two")
    assert_type(cluster.subscribe(), Subscription[Event])
    assert_type(cluster.subscribe(kinds=(UserEvent,)), Subscription[UserEvent])
    async for event in cluster.subscribe(kinds=(MemberJoined, MemberFailed)):
        if isinstance(event, MemberJoined | MemberFailed):
            print(event.member.name)


Config.lan("one", prot=7946)
Config.wan("one", port="7946")
Config.local("one", probe_interval=None)
Config.lan("one").replace(nam="two")

from gossip import AskEror
from gossip import QueryReceived, SyncCluster


async def answer(query: QueryReceived) -> bytes:
    return b""


def serve(cluster: SyncCluster) -> None:
    cluster.on_query("q", answer)
    assert_type(cluster.ask(cluster.local_member(), "q"), bytes)
    assert_type(cluster.call(lambda c: c.rejoining), bool)
    assert_type(cluster.call(lambda c: c.join([])), int)
    cluster.ask_owner("key", "q", tag={})
"""


def test_a_type_checker_finds_the_mistakes_of_a_program(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    root = ROOT

    done = subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "--explicit-package-bases", "--config-file=",
         f"--cache-dir={tmp_path}", "--follow-imports=silent", tmp_path / "program.py"],
        env={"MYPYPATH": str(root)}, cwd=tmp_path, capture_output=True, text=True, timeout=110,
        check=False,
    )  # fmt: skip

    found = re.findall(r"program.py:(\d+): error: .*\[(.+)\]", done.stdout)
    lines = PROGRAM.splitlines()
    assert [(lines[int(number) - 1], code) for number, code in found] == [
        ('Config.lan("one", prot=7946)', "call-arg"),
        ('Config.wan("one", port="7946")', "arg-type"),
        ('Config.local("one", probe_interval=None)', "arg-type"),
        ('Config.lan("one").replace(nam="two")', "call-arg"),
        ("from gossip import AskEror", "attr-defined"),
        ('    cluster.ask_owner("key", "q", tag={})', "call-arg"),
    ], done.stdout + done.stderr
