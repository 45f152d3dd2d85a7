"""Lets tests send signals to their programs, however the test run was started."""

import signal

import pytest

__all__ = ["children_receive_signals"]


@pytest.fixture(scope="session", autouse=True)
def children_receive_signals():
    """Undo what ``nohup`` and a script's ``&`` did: children inherit an ignored signal.

    They do not inherit a handler. With an empty one, the run itself still survives a hangup.
    """
    for number in (signal.SIGHUP, signal.SIGQUIT):
        if signal.getsignal(number) is signal.SIG_IGN:
            signal.signal(number, lambda *_: None)
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
