"""What the comparisons of one report have found, and how many of each kind were made."""

from collections import Counter

from tests.simulations.witness.history import INSTANT


def are_equal(one, other):
    """Compare two values of JSON. Times may differ by an `INSTANT`."""
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(are_equal(one[key], other[key]) for key in one)
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(are_equal, one, other, strict=True))
    if isinstance(one, int | float) and isinstance(other, int | float):
        return abs(one - other) <= INSTANT
    return one == other


class Findings:
    def __init__(self):
        self.differences = []
        self.counts = Counter()

    def count(self, kind, times=1):
        self.counts[kind] += times

    def compare(self, what, reported, witnessed):
        if not are_equal(reported, witnessed):
            self.differences.append(f"{what}: reported {reported}, but witnessed {witnessed}")
