"""The empty values that a command refuses, because it would do more than was meant.

An unset shell variable turns ``maint -enable -service="$ID"`` into ``-service=``, which would take
the whole node out. Other empty values are right, as in ``kv put key ""``. So each command declares
the ones that it refuses, and they are checked here before the command runs.
"""

lazy from collections.abc import Callable, Iterable, Iterator

from agent.flags import UNSET, UsageError
lazy from agent.flags import ParsedFlags

__all__ = ["ARGUMENT", "NotEmpty", "check_empty_values", "named_agent"]

ARGUMENT = "(argument)"
"""Stands for every positional argument, in place of a flag's name."""


class NotEmpty:
    """A value that must not be empty or blank.

    Args:
        name: the flag's name, or `ARGUMENT`.
        advice: what the command would have done, and how to ask for that on purpose.
        when: limits the rule to some command lines, such as those of one subcommand.
        is_pair: the flag takes ``key=value``, and ``key=`` counts as empty too.
    """

    __slots__ = ("advice", "is_pair", "name", "when")

    def __init__(
        self,
        name: str,
        advice: str,
        *,
        when: Callable[[ParsedFlags], bool] | None = None,
        is_pair: bool = False,
    ) -> None:
        self.name = name
        self.advice = advice
        self.when = when
        self.is_pair = is_pair

    def errors(self, flags: ParsedFlags) -> Iterator[str]:
        """Yield a message for each empty value. A value that a later one replaces does not count."""
        if self.when and not self.when(flags):
            return
        given = flags.args if self.name == ARGUMENT else flags.values.get(self.name, [])
        for text in given if isinstance(given, list) else [given]:
            value = text.split("=", 1)[-1] if self.is_pair else str(text)
            if value.strip():
                continue
            subject = (
                "an argument" if self.name == ARGUMENT else f"flag -{self.name}={text.strip()}"
            )
            yield f"{subject} has an empty value, so nothing was done; {UNSET} {self.advice}"


def named_agent(effect: str, when: Callable[[ParsedFlags], bool] | None = None) -> NotEmpty:
    """Return the rule for ``-http-addr`` of a command that takes something out of service.

    Other commands accept an empty address, which a wrapper may pass to mean the default agent.
    """
    advice = f"It would have {effect} the default agent. To do that, leave the flag out"
    return NotEmpty("http-addr", advice, when=when)


def check_empty_values(rules: Iterable[NotEmpty], flags: ParsedFlags) -> None:
    """Raise `UsageError` with all the empty values that the rules refuse."""
    if errors := [error for rule in rules for error in rule.errors(flags)]:
        raise UsageError(dict.fromkeys(errors))
