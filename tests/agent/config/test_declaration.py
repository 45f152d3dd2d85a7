"""A setting's key, kind, flag and help follow from its field."""

from dataclasses import dataclass

import pytest

from agent.config.declaration import Kind, block, setting, settings_of


@dataclass(frozen=True)
class Retry:
    pause: float = setting(30.0, "Time between attempts.", flag="pause")


@dataclass(frozen=True)
class Example:
    password: str = setting("", "The password.", flag="password", secret=True)
    retry: Retry = block(Retry(pause=600.0), reloadable=True)  # noqa: RUF009 - returns a field


def test_keys_kinds_and_reload_follow_from_the_fields() -> None:
    assert [(s.key, s.kind, s.reloadable) for s in settings_of(Example)] == [
        ("password", Kind.TEXT, False),
        ("retry.pause", Kind.DURATION, True),
    ]


def test_the_help_shows_the_default_of_the_block() -> None:
    _, pause = settings_of(Example)
    assert pause.as_flag().text == "Time between attempts. (Default: 10m)"


def test_a_secret_has_a_secret_flag_and_no_repr() -> None:
    password, _ = settings_of(Example)
    assert password.as_flag().secret
    assert "s3cret" not in repr(Example(password="s3cret"))


def test_a_misspelt_option_is_rejected() -> None:
    @dataclass
    class Misspelt:
        password: str = setting("", "The password.", secert=True)

    with pytest.raises(TypeError, match="secert"):
        list(settings_of(Misspelt))
