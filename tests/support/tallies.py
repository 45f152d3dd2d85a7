"""Sums up what the parts of a search have counted, in whichever worker, and prints it at the end."""

from collections import Counter, defaultdict

import pytest


@pytest.fixture
def tally(request):
    """A function that takes a search's title, and counts by their names."""

    def add(title, counts):
        request.node.user_properties.append(("tally", (title, dict(counts))))

    return add


def pytest_terminal_summary(terminalreporter):
    totals = defaultdict(Counter)
    for report in terminalreporter.getreports("passed"):
        for name, value in report.user_properties:
            if name == "tally":
                title, counts = value
                totals[title].update(counts)
    for title, counts in sorted(totals.items()):
        terminalreporter.section(title, "-")
        for name, count in counts.most_common():
            terminalreporter.line(f"{count:7} {name}")
