"""A handler with ``yield`` fails, because its body never runs. One that a wrapper runs succeeds."""

import asyncio
from functools import partial, wraps

import pytest

from tests.gossip.simulated.test_argument_warnings import Object, asynchronous, plain

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=1)]


def passed_on(function):
    @wraps(function)
    def wrapper(event):
        return function(event)

    return wrapper


def delegating(function):
    @wraps(function)
    def wrapper(event):
        yield from function(event)

    return wrapper


def exhausted(function):
    @wraps(function)
    def wrapper(event):
        generator = function(event)
        list(generator)
        return generator

    return wrapper


def exhausted_later(function):
    @wraps(function)
    async def wrapper(event):
        generator = function(event)
        async for _ in generator:
            pass
        return generator

    return wrapper


def advanced(function):
    @wraps(function)
    async def wrapper(event):
        generator = function(event)
        await anext(generator)
        return generator

    return wrapper


def in_background(function):
    tasks = []

    async def drain(generator):
        async for _ in generator:
            pass

    @wraps(function)
    async def wrapper(event):
        generator = function(event)
        tasks.append(asyncio.create_task(drain(generator)))
        return generator

    return wrapper


class Proxy:
    """Runs a generator function, and passes for it, as the decorators of ``wrapt`` do."""

    def __init__(self, function):
        self.__wrapped__ = function

    def __getattr__(self, name):
        return getattr(self.__wrapped__, name)

    def __call__(self, event):
        list(self.__wrapped__(event))


def returns_a_generator(event):
    return (letter for letter in event.name)


async def receipt_of(cluster, handler):
    cluster.on_event("deploy", handler)
    receipts = await cluster.deliver("deploy", handled=True)
    return receipts.members["node1"]


@pytest.mark.parametrize(
    "handler",
    [
        plain,
        asynchronous,
        partial(plain),
        Object(),
        Object().__call__,
        passed_on(plain),
        passed_on(asynchronous),
        delegating(plain),
    ],
)
async def test_a_handler_whose_body_never_ran_has_failed(gossip_cluster, caplog, handler):
    receipt = await receipt_of(gossip_cluster["node1"], handler)

    assert receipt.state == "failed"
    assert "the handler contains yield, so its body did not run" in caplog.text


@pytest.mark.parametrize(
    "handler",
    [
        exhausted(plain),
        exhausted_later(asynchronous),
        advanced(asynchronous),
        in_background(asynchronous),
        Proxy(plain),
        returns_a_generator,
    ],
)
async def test_a_handler_whose_body_ran_is_handled(gossip_cluster, handler):
    receipt = await receipt_of(gossip_cluster["node1"], handler)

    assert receipt.state == "handled"
