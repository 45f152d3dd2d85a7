"""Users' programs that work on a release, and that a plausible fix of something else would break.

Each test uses only settings, commands, routes and documented files. If one fails, narrow the change
and leave the test as it is.
"""

import pytest

from tests.agent.released.machines import new_machines


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made
