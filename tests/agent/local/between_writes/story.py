"""What happens to one agent, as values. A printed story is Python, so it can become a test.

An operation is skipped if its service or check does not exist, so any part can be left out.
"""

from dataclasses import dataclass, fields

NODE = ""
"""The owner of a node check. Any other owner is the ID of a service."""


@dataclass(frozen=True, repr=False)
class Part:
    """A part of a story. It is printed without its default values."""

    def __repr__(self):
        shown = [
            f"{field.name}={getattr(self, field.name)!r}"
            for field in fields(self)
            if getattr(self, field.name) != field.default
        ]
        return f"{type(self).__name__}({', '.join(shown)})"


part = dataclass(frozen=True, repr=False)


@part
class Check(Part):
    """A TTL check with `notes` characters of notes. Without an ID, its service numbers it."""

    status: str
    id: str = ""
    notes: int = 0


@part
class Service(Part):
    """An instance. The ID ``web-blue`` belongs to the service ``web``."""

    id: str
    checks: tuple[Check, ...] = ()
    port: int = 80


@part
class Reload(Part):
    """Drop services and node checks from the configuration, put others into it, and reload."""

    put: tuple[Service | Check, ...] = ()
    drop: tuple[str, ...] = ()


@part
class Restart(Reload):
    """Stop cleanly, edit the configuration and start. The catalog keeps the node meanwhile."""


@part
class Rejoin(Restart):
    """Restart with a leave, which removes the node from the catalog."""


@part
class Register(Part):
    service: Service
    replace_checks: bool = False


@part
class Deregister(Part):
    service: str


@part
class AddCheck(Part):
    owner: str
    check: Check


@part
class RemoveCheck(Part):
    """Deregister the owner's first check."""

    owner: str


@part
class Update(Part):
    """Report a result for the owner's first check, or for all of them."""

    owner: str
    status: str
    output: str = ""
    all_checks: bool = False


@part
class Maintain(Part):
    owner: str
    enable: bool


@part
class Lose(Part):
    """Remove a service or the node from the catalog, without the agent's knowledge."""

    owner: str


@part
class Pause(Part):
    """Let the syncer work for as long as this many writes take."""

    writes: float


@part
class Round(Part):
    """Operations that begin with the catalog in step, and do not wait for the sync."""

    operations: tuple[Part, ...]
    write_seconds: float = 0.01


def story_text(story):
    """Return a story, which is a tuple of rounds, with one operation on each line."""
    lines = ["("]
    for one in story:
        lines.append("    Round((")
        lines += [f"        {operation!r}," for operation in one.operations]
        lines.append(f"    ), write_seconds={one.write_seconds}),")
    return "\n".join([*lines, ")"])
