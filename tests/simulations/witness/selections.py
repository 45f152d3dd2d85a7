"""The selectors of an expectation, as ``docs/reference/plans.md`` defines them."""

from itertools import combinations

COUNTED = ("first", "last", "random", "dead")


def names_in(selector):
    """Return the names that a selector spells out."""
    if isinstance(selector, list):
        return selector
    return [] if selector == "all" or ":" in selector else [selector]


def count_in(selector):
    """Return the N of a selector such as ``first:N``, or 0 for any other."""
    kind, _, count = str(selector).partition(":")
    return int(count) if kind in COUNTED else 0


def selections(selector, nodes, *, with_stopped=False):
    """Return each list of names that a selector may pick. Only chance gives more than one.

    `nodes` are those of a `Moment`. ``dc:`` picks stopped nodes only `with_stopped`.
    """
    if names := names_in(selector):
        return [names]
    running = [name for name, process in nodes.items() if process]
    stopped = [name for name, process in nodes.items() if not process]
    kind, _, datacenter = selector.partition(":")
    count = count_in(selector)
    match kind:
        case "all":
            return [running]
        case "dc":
            candidates = nodes if with_stopped else running
            return [[name for name in candidates if name.startswith(f"{datacenter}-")]]
        case "first":
            return [running[:count]]
        case "last":
            return [running[-count:]]
    candidates = stopped if kind == "dead" else running
    return [list(some) for some in combinations(candidates, min(count, len(candidates)))]
