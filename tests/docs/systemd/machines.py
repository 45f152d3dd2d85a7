"""Debian containers that boot systemd under systemd-nspawn."""

import asyncio
import os
import shlex
import shutil
import signal
import subprocess
import threading
import time
import uuid
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path
lazy from collections.abc import AsyncIterator, Iterator

from tests import ROOT

CHECKOUT = "root/checkout"
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
REBOOT = 133
"""The exit status by which `systemd-nspawn --keep-unit` asks to be started again."""
PATIENCE = 120
WEB_SERVICE = """
[Service]
DynamicUser=yes
RuntimeDirectory=web
ExecStartPre=grep -qv broken /srv/web/version
ExecStartPre=cp /srv/web/version /run/web/running
ExecStart=gunicorn --preload --bind=127.0.0.1:8080 --chdir=/usr/local/lib application
Restart=on-failure

[Install]
WantedBy=multi-user.target
"""
"""The reader's own service, which runs application.py. It shows the version with which it started.

With the version "broken", `systemctl restart` fails.
"""
RUNNING = "cat /run/web/running"
MAIN_PID = "systemctl show --value --property=MainPID gossip-agent"


def host(*command: str | Path) -> str:
    """Run a command outside the containers, and return its output."""
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


@contextmanager
def booted_machines(
    folder: Path, numbers: dict[str, int], more_hosts: str = ""
) -> Iterator[list[Machine]]:
    """Boot a fresh machine for each name, at the address 10.0.0.NUMBER.

    `more_hosts` has further lines for /etc/hosts.
    """
    hosts = "".join(f"10.0.0.{number} {name}\n" for name, number in numbers.items())
    machines = [Machine(name, folder / name, hosts + more_hosts) for name in numbers]
    with ExitStack() as stack:
        host("ip", "link", "add", "lan", "up", "type", "bridge")
        stack.callback(host, "ip", "link", "delete", "lan")
        for machine in machines:
            name, number = machine.name, numbers[machine.name]
            host("ip", "netns", "add", name)
            stack.callback(host, "ip", "netns", "delete", name)
            host("ip", "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name)
            stack.callback(host, "ip", "link", "delete", name)
            host("ip", "link", "set", name, "master", "lan", "up")
            host("ip", "-n", name, "address", "add", f"10.0.0.{number}/24", "dev", "eth0")
            host("ip", "-n", name, "link", "set", "eth0", "up")
            host("ip", "-n", name, "link", "set", "lo", "up")
            stack.callback(machine.shut_down)
            machine.build()
        yield machines


@asynccontextmanager
async def tunnel_to(machine: Machine) -> AsyncIterator[str]:
    """Yield a URL on this side that leads to the socket of a machine's agent, as `ssh -L` would."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        path = machine.root / "var/lib/gossip-agent/http.sock"
        agent_reader, agent_writer = await asyncio.open_unix_connection(path)
        await asyncio.gather(copy(reader, agent_writer), copy(agent_reader, writer))

    host("ip", "link", "set", "lo", "up")
    async with await asyncio.start_server(forward, "127.0.0.1", 0) as server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"


def _copy_checkout(target: Path) -> None:
    listed = host("git", "-C", ROOT, "ls-files", "--cached", "--others", "--exclude-standard")
    for name in listed.splitlines():
        if (ROOT / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, target / name)


class Machine:
    """A container in the network namespace of the same name."""

    def __init__(self, name: str, root: Path, hosts: str) -> None:
        self.name = name
        self.root = root
        self.boots = 0
        self._hosts = hosts
        self._nspawn: subprocess.Popen[bytes] | None = None
        self._supervisor: threading.Thread | None = None

    def build(self) -> None:
        """Boot from a fresh disk, and keep running through reboots. Any earlier disk is lost."""
        self.shut_down()
        if self.root.exists():
            shutil.rmtree(self.root)
        cache = Path(os.environ["GOSSIP_SYSTEMD_CACHE"])
        host("cp", "--archive", "--reflink=auto", cache / "debian", self.root)
        etc = self.root / "etc"
        (etc / "hostname").write_text(f"{self.name}\n")
        (etc / "hosts").write_text(f"127.0.0.1 localhost\n{self._hosts}")
        (etc / "machine-id").write_text(f"{uuid.uuid4().hex}\n")
        (etc / "resolv.conf").write_text("")
        (etc / "pip.conf").write_text("[global]\nno-index = true\nfind-links = /wheels\n")
        (etc / "systemd/system/web.service").write_text(WEB_SERVICE)
        shutil.copy(Path(__file__).with_name("application.py"), self.root / "usr/local/lib")
        _copy_checkout(self.root / CHECKOUT)
        self._supervisor = threading.Thread(target=self._supervise, args=(cache / "wheels",))
        self._supervisor.start()
        self.until("systemctl is-active multi-user.target")

    def shut_down(self) -> None:
        """Shut the machine down, if it runs."""
        while self._supervisor is not None and self._supervisor.is_alive():
            if self._nspawn is not None:
                # The first signal shuts the container down, and the second kills it.
                self._nspawn.send_signal(signal.SIGTERM)
            self._supervisor.join(PATIENCE)

    def run(self, script: str, status: int = 0) -> str:
        """Run shell commands as root in the checkout, and return their output."""
        found, output = self._attempt(script)
        print(f"{self.name}# {script.strip()}\n{output}")  # pytest shows it after a failure
        assert found == status, output
        return output

    def until(self, script: str) -> None:
        """Repeat shell commands until they succeed."""
        deadline = time.monotonic() + PATIENCE
        while True:
            status, output = self._attempt(script)
            if status == 0:
                return
            assert time.monotonic() < deadline, f"{self.name}: {script}\n{output}"
            time.sleep(0.5)

    def _attempt(self, script: str) -> tuple[int | None, str]:
        init = self._init()
        if not init:
            return None, f"not running; see {self.root}.console"
        enter = ["nsenter", f"--target={init}", "--all", "--root"]
        done = subprocess.run(
            [*enter, "sh", "-ec", f"cd /{CHECKOUT}\n{script}"],
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        return done.returncode, done.stdout

    def _init(self) -> str:
        """Return the process ID of the container's systemd, or "" while there is none."""
        if self._nspawn is None or self._nspawn.returncode is not None:
            return ""
        command = ["pgrep", "--exact", f"--parent={self._nspawn.pid}", "systemd"]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    def _supervise(self, wheels: Path) -> None:
        nspawn = [
            "systemd-nspawn",
            "--boot",
            f"--directory={self.root}",
            f"--network-namespace-path=/run/netns/{self.name}",
            f"--bind-ro={wheels}:/wheels",
            "--resolv-conf=off",
            "--link-journal=no",
            # With these two, the host need not run systemd.
            "--register=no",
            "--keep-unit",
        ]
        status = REBOOT
        while status == REBOOT:
            with _cgroups(self.name) as join, Path(f"{self.root}.console").open("ab") as console:
                self.boots += 1
                self._nspawn = subprocess.Popen(
                    ["sh", "-ec", f'{join}exec "$@"', "sh", *nspawn],
                    stdin=subprocess.DEVNULL,
                    stdout=console,
                    stderr=console,
                )
                status = self._nspawn.wait()


@contextmanager
def _cgroups(name: str) -> Iterator[str]:
    """Make temporary cgroups below ours, and yield the shell commands that join them.

    systemd-nspawn takes over the cgroup in which it starts, so it must not share one.
    """
    top = Path("/sys/fs/cgroup")
    if (top / "cgroup.procs").exists():
        hierarchies = {"": top}
    else:
        hierarchies = {"": top / "unified", "name=systemd": top / "systemd"}
    with ExitStack() as stack:
        join = ""
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, ours = line.split(":", 2)
            if controllers in hierarchies and hierarchies[controllers].exists():
                group = hierarchies[controllers] / ours.lstrip("/") / f"gossip-{os.getpid()}-{name}"
                group.mkdir()
                stack.callback(host, "find", group, "-type", "d", "-delete")
                join += f"echo $$ >{shlex.quote(str(group))}/cgroup.procs\n"
        yield join
