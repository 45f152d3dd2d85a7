import pytest

from tests.support.web_servers import new_web_servers


@pytest.fixture
def servers():
    with new_web_servers() as made:
        yield made
