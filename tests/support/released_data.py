"""The files that releases wrote, in ``tests/data/agent-*/``, and the program that saves them.

    python -m tests.support.released_data VERSION COMMIT

It needs a network namespace, and the dependencies of that release: up to 0.9.3, also pyhcl.

``pool.tar.gz`` is from two real agents with the gossip key `KEY`, and `SECOND_KEY` installed. They
had the addresses that the virtual machines of ``tests/agent/released`` get.

    server/      a server's data directory, with a KV entry, a session, a service and a check. Its
                 handlers had run for every event. It was stopped after it had reported db as failed.
    db/          the data directory of its client, which was killed
    backup.db    what ``gossip store copy`` made of the server's store
    facts.json   what the release itself said before the stop

``init.tar.gz`` is from ``gossip init`` with `init_flags`.

    pool/        what it wrote with ``-dir``. `FOLDER` replaces the path of that folder.
    etc/         the unit and the rights that ``-dry-run`` showed. `PROGRAM` replaces our command's path.
"""

import asyncio
import io
import json
import os
import re
import subprocess
import sys
import tarfile
import time
from contextlib import AsyncExitStack, chdir
from pathlib import Path
from tempfile import TemporaryDirectory

from agent.commands.setup.invitation import Invitation
from gossip.wire.keyring import encode_key
from simulations.local.agent import FAILED, LocalAgent
from simulations.local.namespace import enter_namespace
from simulations.local.wait import eventually
from simulations.peers.release import release_command
from tests import ROOT
from tests.support.own_network import ip
from tests.support.receivers import Hook

DATA = ROOT / "tests/data"
KEY = encode_key(b"k" * 32)
SECOND_KEY = encode_key(b"s" * 32)
ADDRESSES = {"chat": "10.0.0.1", "server": "10.0.0.2", "db": "10.0.0.3"}
CHAT_PORT = 8065
JOBS = ["one", "two", "three"]
SERVICE = {"Name": "web", "Port": 80, "Tags": ["blue"], "Check": {"TTL": "1000h"}}
FOLDER = "/FOLDER"
PROGRAM = "/PROGRAM"
RIGHTS = ["-may-write=/srv/web", "-may-restart=web.service"]
WITHIN = 60


def is_at_least(version, first):
    return [*map(int, version.split("."))] >= [*map(int, first.split("."))]


def versions_with(archive):
    """The releases of which `archive` is saved."""
    return sorted(path.parent.name.removeprefix("agent-") for path in DATA.glob(f"*/{archive}"))


def unpack(version, archive, folder):
    """Put the content of an archive into `folder`, with its modes, and return `folder`."""
    with tarfile.open(DATA / f"agent-{version}" / archive) as files:
        files.extractall(folder, filter="fully_trusted")  # noqa: S202 - ours; other filters change modes
    return folder


def handlers(version):
    """A handler's progress is stored under its text, so a later start needs the same."""
    latest = ("latest:deploy=cat >>ran",) if is_at_least(version, "0.5.0") else ()
    return ("user:job=cat >>ran", *latest)


def init_flags(version, folder):
    """Write an invitation into `folder`, and return the flags of ``gossip init`` that use it."""
    receiver = {"url": "http://127.0.0.1:1/hook"}
    invitation = folder / "invitation"
    invitation.write_text(Invitation("prod", KEY, ("127.0.0.1:1",), (receiver,)).encode())
    flags = [f"-invitation={invitation}", "-node=web", "-bind=127.0.0.1", "-ci=deploy"]
    flags += ["-tag=app=web", "-event-handler=latest:deploy=/usr/local/bin/deploy-web"]
    if is_at_least(version, "0.7.0"):
        flags += ["-check=web.service", "-check=http://127.0.0.1:8080/health", "-root-only"]
    return flags


def _agent(name, version, command, folder):
    flags = [f"-encrypt={KEY}"]
    if name == "server":
        flags += ["-server", "-bootstrap", *(f"-event-handler={one}" for one in handlers(version))]
        if is_at_least(version, "0.4.0"):
            flags.append(f"-notify=http://{ADDRESSES['chat']}:{CHAT_PORT}/hook")
    return LocalAgent(
        name,
        command,
        http_port=8500,
        gossip_port=8301,
        folder=folder / name,
        host=ADDRESSES[name],
        arguments=flags,
    )


async def _fill(server, version):
    """Store something of each kind, and return the session's ID."""

    async def put(path, data):
        return await server.call("PUT", path, json.dumps(data).encode())

    async def is_in_catalog():
        return (await server.call("GET", "/v1/health/service/web?passing")).json()

    await eventually(lambda: server.call("PUT", "/v1/kv/leader", b"before"), within=WITHIN)
    await server.call("POST", "/v1/operator/keyring", json.dumps({"Key": SECOND_KEY}).encode())
    await put("/v1/agent/service/register", SERVICE)
    await put("/v1/agent/check/register", {"Name": "disk", "TTL": "1000h"})
    for check in ("service:web", "disk"):
        await server.call("PUT", f"/v1/agent/check/pass/{check}?note=fine")
    await eventually(is_in_catalog, within=WITHIN)
    session = (await put("/v1/session/create", {"Name": "lock", "Checks": []})).json()["ID"]
    await server.call("PUT", f"/v1/kv/lock?acquire={session}")

    ran = server.folder.parent / "ran"
    ran.touch()
    for payload in JOBS:
        await server.fire("job", payload.encode())
        await eventually(lambda payload=payload: payload in ran.read_text(), within=WITHIN)
    if is_at_least(version, "0.5.0"):
        path = "/v1/event/fire/deploy?retain&receipts=handled&wait=30s"
        await server.call("PUT", path, b"v1", within=WITHIN)
    return session


async def _run_pool(version, command, folder):
    """Play the story, and return the facts."""
    chat = Hook()
    server, db = agents = [_agent(name, version, command, folder) for name in ("server", "db")]

    async def has_failed():
        return (await server.members())["db"] == FAILED

    async with AsyncExitStack() as stack:
        listener = await asyncio.start_server(chat.serve, ADDRESSES["chat"], CHAT_PORT)
        stack.callback(listener.close)
        for agent in agents:
            stack.push_async_callback(agent.process.close)
            await agent.restart(WITHIN)
        await db.join([server.gossip])
        session = await _fill(server, version)
        events, _ = await server.events()
        await db.process.kill()
        await eventually(has_failed, within=WITHIN)
        if is_at_least(version, "0.4.0"):
            await chat.has(1)
        node_id = (await server.call("GET", "/v1/agent/self")).json()["Config"]["NodeID"]
        await server.process.stop(within=WITHIN)
    return {
        "time": round(time.time()),
        "node_id": node_id,
        "session": session,
        "events": [event["ID"] for event in events],
        "alarms": [body["id"] for body in chat.bodies],
    }


def _save_pool(version, command, work):
    facts = asyncio.run(_run_pool(version, command, work))
    saved = work / "saved-pool"
    saved.mkdir()
    (saved / "facts.json").write_text(json.dumps(facts))
    for name in ("server", "db"):
        (work / name / "data").rename(saved / name)
    subprocess.run([*command, "store", "copy", saved / "server", saved / "backup.db"], check=True)
    _pack(saved, version, "pool.tar.gz")


def _save_init(version, command, work):
    saved = work / "saved-init"
    saved.mkdir()
    init = [*command, "init", *init_flags(version, work)]
    subprocess.run([*init, f"-dir={saved / 'pool'}"], check=True, stdout=subprocess.DEVNULL)
    for path in saved.rglob("*.hcl"):
        path.write_text(path.read_text().replace(str(saved / "pool"), FOLDER))

    shown = json.loads(subprocess.check_output([*init, *RIGHTS, "-dry-run", "-format=json"]))
    for file in shown["Files"]:
        if not file["Path"].startswith("/etc/gossip-agent/"):
            path = saved / file["Path"].removeprefix("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(re.sub(r"/\S+/bin/gossip\b", PROGRAM, file["Text"]))
    _pack(saved, version, "init.tar.gz")


def _pack(folder, version, archive):
    """Keep only names, modes and content, so that nothing describes this machine."""
    target = DATA / f"agent-{version}" / archive
    target.parent.mkdir(exist_ok=True)
    with tarfile.open(target, "w:gz") as files:
        for path in sorted(folder.rglob("*")):
            member = tarfile.TarInfo(str(path.relative_to(folder)))
            member.mode = path.stat().st_mode & 0o777
            if path.is_dir():
                member.type = tarfile.DIRTYPE
                files.addfile(member)
            elif path.is_file():  # and no socket
                member.size = path.stat().st_size
                files.addfile(member, io.BytesIO(path.read_bytes()))


def main(version, commit):
    enter_namespace()
    ip(*(f"address add {address}/32 dev lo" for address in ADDRESSES.values()))
    os.environ.pop("PYTHONPATH", None)
    with TemporaryDirectory() as folder, chdir(folder):
        work = Path(folder)
        source = work / "source"
        source.mkdir()
        command = release_command(commit, source, ROOT)
        _save_pool(version, command, work)
        if is_at_least(version, "0.6.0"):
            examples = subprocess.check_output(
                ["git", "archive", commit, "docs/examples"], cwd=ROOT
            )
            subprocess.run(["tar", "-x", "-C", source], input=examples, check=True)
            _save_init(version, command, work)


if __name__ == "__main__":
    main(*sys.argv[1:])
