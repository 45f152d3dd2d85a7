"""Keeps real sockets away from simulated addresses, which may belong to real hosts too.

Libraries make sockets of their own, also in other threads, where a loop cannot substitute simulated
ones. So while a virtual loop is open, the functions of `socket` that take an address are wrapped
for the whole process. An audit hook would not do: `connect` resolves a name before it calls one.

Simulated addresses are the machines' names, their networks, and the addresses that a simulated
socket has bound. On loopback, only the bound ports count.
"""

import _socket
import errno
import re
import socket
import subprocess
import threading
from contextlib import suppress
from functools import wraps
from ipaddress import ip_address
from typing import Any, Protocol
from weakref import WeakSet
lazy from collections.abc import Callable

__all__ = ["Simulation", "lower_fence", "raise_fence"]

_ADVICE = (
    "is simulated, so a real socket cannot reach it. In virtual time, use gossip.Cluster, "
    "asyncio.open_connection, or an asyncio client such as aiohttp on the test's loop"
)


class Simulation(Protocol):
    """The owner of simulated addresses."""

    def refuses(self, host: str, port: object = None) -> bool:
        """Whether real sockets must not use a name in lower case, an IP address, or this port."""
        ...

    def note_real_use(self) -> None:
        """Hear of a real socket's traffic or of a child process, in any thread."""
        ...


_simulations: WeakSet[Simulation] = WeakSet()
_wrapped: list[tuple[object, str, object, object]] = []
"""Each replaced attribute: its owner, name, original value and wrapper."""
_lock = threading.RLock()  # reentrant, because the garbage collector may close a loop


def raise_fence(simulation: Simulation) -> None:
    """Refuse real traffic to the addresses of `simulation`, until `lower_fence`."""
    with _lock:
        _simulations.add(simulation)
        if not _wrapped:
            for owner, name, check in _CHECKS:
                _wrap(owner, name, check)


def lower_fence(simulation: Simulation) -> None:
    """Release the addresses of `simulation`. After the last one, restore the `socket` module."""
    with _lock:
        _simulations.discard(simulation)
        while _wrapped and not _simulations:
            owner, name, original, wrapper = _wrapped.pop()
            if getattr(owner, name) is wrapper:  # otherwise a test has replaced it since
                setattr(owner, name, original)


def _wrap(owner: object, name: str, check: Callable[..., None]) -> None:
    original = getattr(owner, name)

    @wraps(original)
    def wrapper(*arguments: Any, **options: Any) -> Any:
        check(*arguments)
        return original(*arguments, **options)

    setattr(owner, name, wrapper)
    _wrapped.append((owner, name, original, wrapper))


def _fenced() -> list[Simulation]:
    with _lock:
        return list(_simulations)


def _is_simulated(host: str, port: object = None) -> bool:
    return any(simulation.refuses(host, port) for simulation in _fenced())


def _name(host: object) -> str:
    return (host.decode("latin-1") if isinstance(host, bytes | bytearray) else str(host)).lower()


def _ip(host: object) -> str:
    """Return the usual spelling of an IP address, or an empty string for a name."""
    text = _name(host).partition("%")[0]
    with suppress(OSError, ValueError):
        return socket.inet_ntoa(socket.inet_aton(text))  # the system accepts 10.1 too
    with suppress(ValueError):
        address = ip_address(text)
        return str(getattr(address, "ipv4_mapped", None) or address)
    return "127.0.0.1" if text == "localhost" else ""


def _check_destination(_sock: object, *arguments: object) -> None:
    match arguments:
        case *_, tuple((str() | bytes() | bytearray() as host, int(port), *_)):
            if _is_simulated(target := _ip(host) or _name(host), port):
                raise OSError(errno.EOPNOTSUPP, f"{target} port {port} {_ADVICE}")
    for simulation in _fenced():
        simulation.note_real_use()


def _check_name(host: object) -> None:
    if host is not None and not _ip(host):
        _check_lookup(host)


def _check_address_info(host: object = None, *arguments: int) -> None:
    flags = arguments[4] if len(arguments) > 4 else 0
    if not flags & socket.AI_NUMERICHOST:
        _check_name(host)


def _check_lookup(host: object) -> None:
    if _is_simulated(target := _ip(host) or _name(host)):
        raise socket.gaierror(socket.EAI_NONAME, f"{target} {_ADVICE}")


def _check_name_info(address: tuple[object, ...], flags: int) -> None:
    if not flags & socket.NI_NUMERICHOST:
        _check_lookup(address[0])


def _check_command(_process: object, command: object = None, *_: object) -> None:
    """Refuse a command that names a machine's address. The fence cannot follow a child process."""
    words = set(re.findall(r"[\d.]+", str(command)))
    for simulation in _fenced():
        simulation.note_real_use()
        for machine in list(getattr(simulation, "machines", {}).values()):
            if machine.ip in words:
                message = (
                    f"{machine.ip} is simulated, so a child process cannot reach it. "
                    'Use kind="processes"'
                )
                raise OSError(errno.EOPNOTSUPP, message)


_CHECKS: tuple[tuple[object, str, Callable[..., None]], ...] = (
    (socket.socket, "connect", _check_destination),
    (socket.socket, "connect_ex", _check_destination),
    (socket.socket, "sendto", _check_destination),
    (socket.socket, "sendmsg", _check_destination),
    (_socket, "getaddrinfo", _check_address_info),  # `socket.getaddrinfo` calls it
    (socket, "gethostbyname", _check_name),
    (socket, "gethostbyname_ex", _check_name),
    (socket, "gethostbyaddr", _check_lookup),
    (socket, "getnameinfo", _check_name_info),
    (subprocess.Popen, "__init__", _check_command),
)
