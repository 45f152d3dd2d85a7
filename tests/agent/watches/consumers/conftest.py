import pytest

from tests.agent.released.machines import new_machines
from tests.support.consumers import Application


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made


@pytest.fixture
def shop(machines):
    """The application at the machine ``a``, which a test has yet to start."""
    return Application(machines)
