"""With ``--eager-tasks``, each of asyncio's loops and each virtual loop starts its tasks eagerly."""

import asyncio

import pytest


def pytest_addoption(parser):
    parser.addoption("--eager-tasks", action="store_true", help="start tasks eagerly")


def pytest_configure(config):
    if not config.getoption("eager_tasks"):
        return
    plain_init = asyncio.BaseEventLoop.__init__

    def eager_init(loop):
        plain_init(loop)
        loop.set_task_factory(asyncio.eager_task_factory)

    patch = pytest.MonkeyPatch()
    patch.setattr(asyncio.BaseEventLoop, "__init__", eager_init)
    config.add_cleanup(patch.undo)
