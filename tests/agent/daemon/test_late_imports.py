"""An agent's main job needs no import after its start.

An import fails when the process has no free descriptor, or when ``pip install`` has replaced the
package. Each test uses a fresh process, because pytest's own has loaded everything.
"""

import json
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
import uuid
from contextlib import ExitStack

import pytest

from gossip.wire.keyring import encode_key
from tests.support.agent_process import WITHOUT_UVLOOP, client, started
from tests.support.tls import Certificates

pytestmark = pytest.mark.slow

COMMAND = "import sys\nfrom agent.cli import main\nsys.exit(main(['agent', *sys.argv[1:]]))\n"
NO_IMPORTS = """
import errno, os, sys

class NoDescriptor:
    def find_spec(self, name, path, target=None):
        if os.path.exists({switch!r}) and name not in sys.builtin_module_names:
            print("IMPORT", name, file=sys.__stderr__)
            raise OSError(errno.EMFILE, "Too many open files")

sys.meta_path.insert(0, NoDescriptor())
"""
"""Fails and reports each import, once the file `switch` exists."""
HANDLER = "echo $SERF_EVENT $SERF_USER_EVENT $SERF_QUERY_NAME >>{}"
USED_ID = uuid.uuid4()

REQUESTS = [
    (200, "GET", "/v1/agent/self"),
    (200, "GET", "/v1/agent/members"),
    (200, "GET", "/v1/agent/members?pretty&index=1&wait=10ms"),
    (200, "GET", "/v1/agent/members?where=app=web&awaited"),
    (200, "GET", "/v1/agent/members?filter=Name+matches+%22w.*%22"),
    (400, "GET", "/v1/agent/members?filter=Nmae+==+web"),
    (400, "GET", "/v1/agent/members?filter=Name+matches+%22(%22"),
    (400, "GET", "/v1/agent/members?where=app"),
    (200, "PUT", "/v1/event/fire/plain"),
    (200, "PUT", "/v1/event/fire/serf?serf"),
    (200, "PUT", "/v1/event/fire/large?large"),
    (200, "PUT", "/v1/event/fire/node?node=web.*"),
    (200, "PUT", "/v1/event/fire/service?service=shop"),
    (200, "PUT", "/v1/event/fire/where?where=app=web&receipts=handled"),
    (200, "PUT", "/v1/event/fire/member?member=web-1&receipts"),
    (200, "PUT", "/v1/event/fire/retained?retain"),
    (200, "PUT", f"/v1/event/fire/once?id={USED_ID}"),
    (200, "PUT", f"/v1/event/fire/once?id={USED_ID}"),
    (409, "PUT", f"/v1/event/fire/once?id={USED_ID}&member=db"),
    (400, "PUT", "/v1/event/fire/"),
    (400, "PUT", "/v1/event/fire/a?id=1"),
    (400, "PUT", "/v1/event/fire/a?recipts"),
    (400, "PUT", "/v1/event/fire/a?app=web"),
    (400, "PUT", "/v1/event/fire/a?receipts&wait=soon"),
    (500, "PUT", "/v1/event/fire/a?node=("),
    (500, "PUT", "/v1/event/fire/a?dc=nowhere"),
    (405, "GET", "/v1/event/fire/a"),
    (200, "GET", "/v1/event/list"),
    (200, "GET", "/v1/event/list?name=plain&detailed"),
    (400, "GET", "/v1/event/list?index=first"),
    (200, "GET", "/v1/event/feed"),
    (200, "GET", "/v1/event/feed?name=plain"),
    (200, "GET", "/v1/event/feed?after=now&wait=10ms"),
    (400, "GET", "/v1/event/feed?after=nonsense"),
    (404, "GET", "/v1/event/feed?consumer=shop"),
    (200, "PUT", "/v1/event/consumer/shop?name=drop"),
    (400, "PUT", "/v1/event/consumer/shop?nmae=drop"),
    (400, "PUT", "/v1/event/consumer/a%20b"),
    (200, "GET", "/v1/event/feed?consumer=shop&wait=10ms"),
    (400, "PUT", "/v1/event/ack/shop?cursor=nonsense"),
    (200, "GET", "/v1/event/consumers"),
    (200, "DELETE", "/v1/event/consumer/shop"),
    (404, "GET", "/v1/event/lsit"),
    (500, "PUT", "/v1/agent/join/localhost:1"),
]
"""The status that each request must get, in this order."""
FIRED = ["plain", "serf", "large", "node", "service", "where", "member", "retained", "once"]


def ask(agent, method, path):
    request = urllib.request.Request(
        f"http://127.0.0.1:{agent.port}{path}", method=method, headers={"Accept-Encoding": "gzip"}
    )
    try:
        with urllib.request.urlopen(request, timeout=30) as answer:  # noqa: S310 - our own agent
            return answer.status
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def until_ran(path, line):
    deadline = time.monotonic() + 60
    while line not in (lines := path.read_text().splitlines()):
        assert time.monotonic() < deadline, f"no {line!r} in {lines}"
        time.sleep(0.02)
    return lines


@pytest.mark.parametrize(
    ("role", "loop"),
    [
        pytest.param([], WITHOUT_UVLOOP, id="client"),
        pytest.param(["-server", "-bootstrap"], "", id="server-on-uvloop"),
    ],
)
def test_the_main_job_imports_nothing(tmp_path, role, loop):
    switch, ran, key = tmp_path / "switch", tmp_path / "ran", f"-encrypt={encode_key(b'k' * 32)}"
    ran.touch()
    settings = tmp_path / "settings.json"
    settings.write_text(json.dumps({"service": {"name": "shop"}, "tags": {"app": "web"}}))
    flags = [key, f"-config-file={settings}", f"-event-handler={HANDLER.format(ran)}", *role]
    before = loop + NO_IMPORTS.format(switch=str(switch))
    with ExitStack() as stack:
        web = stack.enter_context(started(*client(tmp_path, *flags), before=before, code=COMMAND))
        db = stack.enter_context(started(*client(tmp_path / "db", key, "-node=db"), code=COMMAND))
        web.until("Log data")
        db.until("Log data")
        switch.touch()

        web.get(f"/v1/agent/join/localhost:{db.lan_port}", "PUT")
        answers = [(ask(web, method, path), method, path) for _, method, path in REQUESTS]
        db.get("/v1/event/fire/other?member=db", "PUT")
        db.get("/v1/event/fire/received?member-tag=app=w.*&receipts=handled", "PUT")
        db.get("/v1/agent/query/asked?tag=app=w.*&timeout=100ms", "PUT")
        until_ran(ran, "query asked")
        db.end(signal.SIGKILL)
        lines = until_ran(ran, "member-failed")
        web.get("/v1/agent/force-leave/db", "PUT")
        web.get("/v1/agent/leave", "PUT")
        status, _, imports = web.end()

    assert imports.splitlines() == []
    assert answers == REQUESTS
    assert [line[5:] for line in lines if line.startswith("user ")] == [*FIRED, "received"]
    assert status == 0


def test_a_stored_consumer_works_although_imports_fail(tmp_path):
    switch = tmp_path / "switch"
    options = {"before": NO_IMPORTS.format(switch=str(switch)), "code": COMMAND}
    with started(*client(tmp_path), **options) as web:
        web.until("Log data")
        web.get("/v1/event/consumer/shop", "PUT")
        web.end(signal.SIGKILL)
    with started(*client(tmp_path), **options) as web:
        web.until("Log data")
        switch.touch()

        web.get("/v1/event/consumer/shop", "PUT")
        web.get("/v1/event/fire/drop", "PUT")
        (entry,) = json.loads(web.get("/v1/event/feed?consumer=shop")[1])["Entries"]
        web.get(f"/v1/event/ack/shop?cursor={entry['Cursor']}&failed", "PUT", b"no")
        (listed,) = json.loads(web.get("/v1/event/consumers")[1])
        status, _, imports = web.end(signal.SIGTERM)

    assert (listed["Backlog"], imports, status) == (0, "", 0)


def test_a_client_without_handlers_checks_a_token_although_imports_fail(tmp_path):
    switch, tls = tmp_path / "switch", Certificates(tmp_path).server()
    settings = {
        "encrypt": encode_key(b"k" * 32),
        "acl_datacenter": "dc1",
        "acl_default_policy": "deny",
        "acl_master_token": "secret",
        "verify_server_hostname": True,
        **{name: getattr(tls, name) for name in ("ca_file", "cert_file", "key_file")},
    }
    (tmp_path / "settings.json").write_text(json.dumps(settings))
    (tmp_path / "settings.json").chmod(0o600)
    flag = f"-config-file={tmp_path}/settings.json"
    before = NO_IMPORTS.format(switch=str(switch))
    with ExitStack() as stack:
        web = stack.enter_context(started(*client(tmp_path, flag), before=before, code=COMMAND))
        server = stack.enter_context(started("-dev", "-node=server", flag, code=COMMAND))
        web.until("Log data")
        server.until("Log data")
        switch.touch()

        server.get(f"/v1/agent/join/127.0.0.1:{web.lan_port}?token=secret", "PUT")
        statuses = [
            ask(web, "PUT", "/v1/event/fire/deploy?token=secret"),
            ask(web, "PUT", "/v1/event/fire/deploy?token=unknown"),
            ask(web, "PUT", "/v1/event/fire/deploy"),
            ask(web, "GET", "/v1/event/feed?name=deploy&token=secret"),
            ask(web, "GET", "/v1/agent/members?token=secret"),
        ]
        status = web.end(signal.SIGTERM)[0]  # its registration in the catalog has failed to import

    assert (statuses, status) == ([200, 403, 403, 200, 200], 0)


def test_a_fire_reaches_every_datacenter_although_imports_fail(tmp_path):
    switch, key = tmp_path / "switch", f"-encrypt={encode_key(b'k' * 32)}"
    options = {"before": NO_IMPORTS.format(switch=str(switch)), "code": COMMAND}
    with ExitStack() as stack:
        web = stack.enter_context(started(*client(tmp_path, key), **options))
        server = stack.enter_context(started("-dev", "-node=server", key, **options))
        far = stack.enter_context(started("-dev", "-node=far", "-datacenter=dc2", key, **options))
        for agent in (web, server, far):
            agent.until("Log data")
        (member,) = json.loads(far.get("/v1/agent/members?wan=1")[1])
        switch.touch()

        server.get(f"/v1/agent/join/127.0.0.1:{member['Port']}?wan=1", "PUT")
        web.get(f"/v1/agent/join/127.0.0.1:{server.lan_port}", "PUT")
        statuses = [
            ask(web, "PUT", "/v1/event/fire/client?dc=*"),
            ask(web, "PUT", "/v1/event/fire/retained?dc=*&retain&receipts"),
            ask(server, "PUT", "/v1/event/fire/server?dc=*"),
        ]
        arrived = [event["Name"] for event in json.loads(far.get("/v1/event/list")[1])]

    assert statuses == [200, 200, 200]
    assert arrived == ["client", "retained", "server"]


def test_an_error_is_answered_and_logged_although_its_traceback_needs_an_import(tmp_path):
    switch = tmp_path / "switch"
    before = NO_IMPORTS.format(switch=str(switch))
    with started(*client(tmp_path), before=before, code=COMMAND) as web:
        web.until("Log data")
        switch.touch()

        assert ask(web, "GET", "/v1/agent/host") == 500
        web.until("Too many open files")
        switch.unlink()
        assert ask(web, "GET", "/v1/agent/host") == 200
        assert web.end(signal.SIGTERM)[0] == 0


LIBRARY = """
import asyncio, pathlib
from gossip import Cluster, Config

async def main():
    def member(name):
        config = Config.lan(name, bind="127.0.0.1", port=0, keys=[b"k" * 32])
        return Cluster(config, snapshot=f"{name}.snapshot", event_log=f"{name}.log")

    handled = asyncio.Queue()
    a, b = member("a"), member("b")
    b.on_event("deploy", handled.put)
    async with a, b:
        pathlib.Path("switch").touch()
        await b.join([f"localhost:{a.local_member().port}"])
        events = b.subscribe(after="now")
        await a.fire("deploy", b"v1")
        receipts = await a.deliver("deploy", b"v2", handled=True)
        print(len(b.members()), (await anext(events)).payload, handled.qsize(), receipts.complete)

asyncio.run(main())
"""


def test_the_main_job_of_a_library_member_imports_nothing(tmp_path):
    program = NO_IMPORTS.format(switch="switch") + LIBRARY

    done = subprocess.run(
        [sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=False
    )

    assert (done.stderr, done.stdout) == ("", "2 b'v1' 2 True\n")
