"""Runs coroutine tests on asyncio and uvloop, in folders whose conftest imports this hook."""

import asyncio

import uvloop


def pytest_asyncio_loop_factories(item):
    if item.path.parent.name == "api":  # handlers never touch a transport
        return {"asyncio": asyncio.new_event_loop}
    return {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}
