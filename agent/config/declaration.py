"""How a dataclass field declares a setting.

    retry_max: int = setting(0, "Attempts to join.", flag="retry-max", reloadable=True)

The field's name is the key in files, and its type annotation selects the `Kind`.
"""

from annotationlib import type_repr
from dataclasses import MISSING, dataclass, field, fields, is_dataclass
from enum import Enum
from typing import Any
lazy from collections.abc import Callable, Iterable, Iterator

from agent.durations import format_duration
from agent.flags import Flag

__all__ = ["Kind", "Setting", "block", "by_heading", "setting", "settings_of"]


class Kind(Enum):
    """The type of a setting. Each value is the field annotation that selects it, as text."""

    BOOL = "bool"
    INT = "int"
    TEXT = "str"
    DURATION = "float"
    TEXTS = "tuple[str, ...]"
    MAP = "collections.abc.Mapping[str, str]"
    SERVICES = "tuple[ServiceDefinition, ...]"
    CHECKS = "tuple[CheckDefinition, ...]"
    WATCHES = "tuple[Plan, ...]"
    RECEIVERS = "tuple[Receiver, ...]"
    HTTP_TOKENS = "tuple[HttpToken, ...]"


@dataclass(slots=True)
class Setting:
    """One declared setting. The attributes after `text` are the options of `setting`."""

    key: str
    """Dotted attribute path in `AgentConfig`, such as ``ports.http``."""
    kind: Kind
    default: Any
    text: str
    """Description for the help and the documentation."""
    default_text: str = ""
    """Describes a default that is computed at start."""
    flag: str = ""
    value: str = "value"
    """Placeholder for the flag's value in the help."""
    aliases: tuple[str, ...] = ()
    """Other names of the flag."""
    separator: str = "="
    """Separates name and value in the flag of a map."""
    spellings: tuple[str, ...] = ()
    """The keys that files use instead of `key`. If several are set, the first one wins."""
    file: bool = True
    """Whether files may set it."""
    secret: bool = False
    """Keep the value out of logs, messages and `repr`."""
    reloadable: bool = False
    """Whether a reload applies a new value. Inside a block, only the block can set this."""
    normalise: Callable[[str], str] = str
    """Converts a `Kind.TEXT` value when it is read."""
    spread: Callable[[str], tuple[str, ...]] = lambda text: (text,)
    """Expands one item of a `Kind.TEXTS` value into any number of items."""
    heading: str = ""
    """The section of the help and the documentation for this setting and those after it."""

    @property
    def file_keys(self) -> tuple[str, ...]:
        """All keys of this setting, in order of precedence."""
        return self.spellings or (self.key,)

    @property
    def shown_default(self) -> str:
        """The default as shown to users; empty if it is false or empty."""
        if self.default_text:
            return self.default_text
        if self.kind is Kind.DURATION:
            return format_duration(self.default).replace("m0s", "m").replace("h0m", "h")
        if self.kind is Kind.BOOL:
            return "true" if self.default else ""
        return str(self.default) if self.kind in {Kind.INT, Kind.TEXT} else ""

    def as_flag(self) -> Flag:
        """Return the command line flag for this setting."""
        default = self.shown_default
        return Flag(
            self.flag,
            f"{self.text} (Default: {default})" if default else self.text,
            value="" if self.kind is Kind.BOOL else self.value,
            many=self.kind in {Kind.TEXTS, Kind.MAP, Kind.RECEIVERS},
            integer=self.kind is Kind.INT,
            secret=self.secret,
            aliases=self.aliases,
        )


def setting(default: object, text: str, **options: Any) -> Any:
    """Declare a dataclass field as a setting. See `Setting` for the options."""
    common: dict[str, Any] = {
        "repr": not options.get("secret"),
        "metadata": {"text": text, **options},
    }
    if isinstance(default, dict):
        return field(default_factory=default.copy, **common)
    return field(default=default, **common)


def block(default: object, *, reloadable: bool = False, heading: str = "") -> Any:
    """Declare a field that holds a frozen dataclass of settings, which inherit the options."""
    return field(default=default, metadata={"reloadable": reloadable, "heading": heading})


def settings_of(owner: Any, prefix: str = "", **inherited: Any) -> Iterator[Setting]:
    """Yield the settings that a dataclass and its blocks declare, in order."""
    for declared in fields(owner):
        key, default = prefix + declared.name, getattr(owner, declared.name, MISSING)
        if is_dataclass(default):
            yield from settings_of(default, f"{key}.", **declared.metadata)
        else:
            yield Setting(key, _kind_of(declared.type), default, **declared.metadata, **inherited)


def _kind_of(annotation: object) -> Kind:
    """The annotation is text if it has quotes, which keep its class from being loaded."""
    text = annotation if isinstance(annotation, str) else type_repr(annotation)
    return Kind(text.removesuffix(" | None"))


def by_heading(settings: Iterable[Setting]) -> dict[str, list[Setting]]:
    """Group the settings by the last heading so far. A repeated heading continues its group."""
    sections: dict[str, list[Setting]] = {}
    heading = ""
    for one in settings:
        heading = one.heading or heading
        sections.setdefault(heading, []).append(one)
    return sections
