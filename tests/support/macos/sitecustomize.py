"""Makes Python on Linux lack what it lacks on macOS. Put this folder on ``PYTHONPATH``.

It only takes things away. It cannot imitate kqueue, BSD's socket errors or APFS, so a pass is no
proof for a real Mac.
"""

import errno
import os
import resource
import select
import selectors
import signal
import socket
import subprocess
import sys
import sysconfig
import time
import types

LINUX_NAMES = {
    os: "pipe2 fdatasync sched_getaffinity sched_setaffinity pidfd_open posix_fallocate"
    " posix_fadvise eventfd memfd_create unshare setns O_PATH O_TMPFILE getresuid setresuid"
    " getxattr waitid getrandom splice",
    socket: "AF_NETLINK AF_PACKET SOCK_NONBLOCK SOCK_CLOEXEC MSG_ERRQUEUE MSG_MORE TCP_KEEPIDLE"
    " TCP_USER_TIMEOUT TCP_INFO TCP_QUICKACK TCP_CORK SO_PEERCRED SO_DOMAIN SO_PROTOCOL IP_RECVERR"
    " IPV6_RECVERR",
    time: "CLOCK_BOOTTIME CLOCK_TAI pthread_getcpuclockid",
    signal: "SIGRTMIN SIGRTMAX SIGPWR pidfd_send_signal sigtimedwait sigwaitinfo",
    resource: "prlimit RUSAGE_THREAD",
    select: "epoll",
}
LINUX_SYMBOLS = {"prctl", "setns", "unshare", "capset", "capget"}
OPEN_FILES = 256


def fail(number):
    raise OSError(number, os.strerror(number))


def hide_linux_files(path, *_, **__):
    is_path = isinstance(path, str | bytes | os.PathLike)
    if is_path and os.fsdecode(path).startswith(("/proc", "/sys/")):
        fail(errno.ENOENT)


def refuse_linux_addresses(address):
    if isinstance(address, tuple):
        if str(address[0]).startswith("127.") and address[0] != "127.0.0.1":
            fail(errno.EADDRNOTAVAIL)
    elif os.fsencode(address).startswith(b"\0"):  # an abstract socket
        fail(errno.ENOENT)


def refuse_seqpacket(_family=None, type=None, *_, **__):  # noqa: A002 - as in socketpair
    if type == socket.SOCK_SEQPACKET:
        fail(errno.EPROTONOSUPPORT)


def refuse_clocks_of_other_processes(clock):
    if clock < 0:
        fail(errno.EINVAL)


def audit(event, arguments):
    if event in {"open", "os.listdir", "os.scandir"}:
        hide_linux_files(arguments[0])
    elif event == "socket.bind":
        refuse_linux_addresses(arguments[1])
    elif event == "ctypes.dlsym" and arguments[1] in LINUX_SYMBOLS:
        raise AttributeError(f"{arguments[1]}: symbol not found")


def guard(module, name, check):
    """Call `check` before a function that has no audit event."""
    real = getattr(module, name)

    def guarded(*arguments, **options):
        check(*arguments, **options)
        return real(*arguments, **options)

    setattr(module, name, guarded)


def access(path, *arguments, real=os.access, **options):
    try:
        hide_linux_files(path)
    except OSError:
        return False
    return real(path, *arguments, **options)


def start_with_site(self, args, *more, real=subprocess.Popen.__init__, **options):
    """A child that is started with ``-I -S`` must load this file too."""
    if isinstance(args, list | tuple) and tuple(args[:3]) == (sys.executable, "-I", "-S"):
        args = [sys.executable, *args[3:]]
    real(self, args, *more, **options)


sysconfig.get_config_vars()  # it finds its data by sys.platform, and then keeps them
sys.platform = "darwin"
sys.modules["_scproxy"] = types.SimpleNamespace(_get_proxy_settings=dict, _get_proxies=dict)
for module, names in LINUX_NAMES.items():
    for name in names.split():
        vars(module).pop(name, None)
        if name in getattr(module, "__all__", ()):
            module.__all__.remove(name)
os.process_cpu_count = os.cpu_count  # it would call sched_getaffinity
selectors.DefaultSelector = selectors.PollSelector
sys.addaudithook(audit)
guard(os, "stat", hide_linux_files)
guard(os, "readlink", hide_linux_files)
guard(socket, "socketpair", refuse_seqpacket)
guard(time, "clock_gettime_ns", refuse_clocks_of_other_processes)
os.access = access
subprocess.Popen.__init__ = start_with_site
_, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, hard_limit))
