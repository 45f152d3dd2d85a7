"""Generate the settings tables of the documentation from the declarations."""

lazy from collections.abc import Iterator, Sequence

from agent.config.declaration import by_heading
from agent.config.settings import DECLARED
from agent.manual import Generated, table
lazy from agent.config.declaration import Setting
lazy from agent.flags import Flag

__all__ = ["REFERENCE"]


def _tables() -> Iterator[str]:
    for heading, settings in by_heading(DECLARED).items():
        shown = [setting for setting in settings if setting.file or setting.flag]
        rows = (_row(setting, _meaning(setting, shown)) for setting in shown)
        yield f"\n### {heading}\n\n"
        yield table(("key", "flag", "default", "reload", "meaning"), rows)


def _meaning(setting: Setting, neighbors: Sequence[Setting]) -> str:
    """Return a setting's text, or a pointer to an earlier row that has the same one."""
    first = next(other for other in neighbors if other.text == setting.text)
    return setting.text if first is setting else f"As `{first.key}`."


def _row(setting: Setting, meaning: str) -> tuple[str, ...]:
    return (
        ", ".join(f"`{key}`" for key in setting.file_keys) if setting.file else "",
        _usage(setting.as_flag()) if setting.flag else "",
        setting.shown_default,
        "yes" if setting.reloadable else "",
        meaning,
    )


def _usage(flag: Flag) -> str:
    return f"`{flag.usage}`…" if flag.many else f"`{flag.usage}`"


REFERENCE = Generated("python -m agent.config.reference docs/reference/configuration.md", _tables)

if __name__ == "__main__":
    REFERENCE.main()
