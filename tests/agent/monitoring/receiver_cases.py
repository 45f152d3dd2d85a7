"""A kill is reported through genuine programs. `test_notifications_live.py` runs this file.

It has a network of its own, because no proxy is used for loopback.
"""

import asyncio
import email
import email.policy
import time
from contextlib import AsyncExitStack

import pytest
from aiosmtpd.smtp import SMTP

from agent.model.receivers import Format, Receiver
from agent.monitoring.incidents.rendering import timestamp
from agent.monitoring.notifications.posting import post
from simulations.local.process import Process
from tests.agent.monitoring.test_notifications_live import eventually, start  # noqa: F401 - a fixture
from tests.support.agents import running
from tests.support.alertmanager import alertmanagers
from tests.support.clients import settings
from tests.support.own_network import ip
from tests.support.prerequisites import require
from tests.support.receivers import SECRET, hook
from tests.support.wall_clock import set_wall_clock

OUTSIDE, INTERNAL = "192.0.2.1", "192.0.2.2"
WATCHFUL = {"probe_interval": 1, "probe_timeout": 0.5, "suspicion_mult": 4}


class Mailbox(list):
    async def handle_DATA(self, _server, _session, envelope):  # noqa: N802 - aiosmtpd's name
        self.append(email.message_from_bytes(envelope.content, policy=email.policy.default))
        return "250 OK"


def tinyproxy(folder):
    """Return a proxy that refuses the internal host."""
    (folder / "refused").write_text(f"{INTERNAL}\n")
    (folder / "proxy.conf").write_text(
        f'Port 3128\nListen 127.0.0.1\nTimeout 60\nBasicAuth user word\nFilter "{folder}/refused"\n'
    )
    command = [require("tinyproxy"), "-d", "-c", str(folder / "proxy.conf")]
    return Process("proxy", command, log=folder / "proxy.log")


def paging(pager):
    """Return a usual configuration of Alertmanager, which pages only for critical alerts."""
    page = {"receiver": "pager", "matchers": ["severity=critical", "team=db"]}
    return {
        "route": {"receiver": "nobody", "group_by": ["id"], "group_wait": "0s", "routes": [page]},
        "receivers": [
            {"name": "nobody"},
            {"name": "pager", "webhook_configs": [{"url": pager.url}]},
        ],
    }


@pytest.mark.timeout(200)
async def test_a_kill_reaches_a_proxy_a_mail_server_and_a_pager(start, tmp_path, monkeypatch):  # noqa: F811
    ip(f"address add {OUTSIDE}/32 dev lo", f"address add {INTERNAL}/32 dev lo")
    mails = Mailbox()
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        chat = await enter(hook(OUTSIDE))
        internal = await enter(hook(INTERNAL))
        pager = await enter(hook())
        (manager,) = await enter(alertmanagers(tmp_path / "manager", config=paging(pager)))
        proxy = await enter(tinyproxy(tmp_path))
        await eventually(lambda: "Accepting" in proxy.log.read_text(), "the proxy")
        loop = asyncio.get_running_loop()
        await enter(await loop.create_server(lambda: SMTP(mails, hostname="mx"), "127.0.0.1", 2525))
        silence = {
            "matchers": [{"name": "member", "value": "db-1", "isRegex": False}],
            "startsAt": timestamp(time.time()),
            "endsAt": timestamp(time.time() + 600),
            "createdBy": "test",
            "comment": "new disk",
        }
        await post(Receiver(f"{manager.url}/api/v2/silences"), silence)
        monkeypatch.setenv("HTTP_PROXY", "http://user:word@127.0.0.1:3128")
        receivers = [
            chat.url,
            internal.url,
            "mailto://127.0.0.1:2525?from=gossip@example.com&to=ops@example.com",
            {"url": manager.url, "format": "alertmanager", "labels": {"team": "db"}},
        ]
        flag = f"-config-file={settings(tmp_path, 'receivers', {'notify': receivers})}"
        observer = await start("a", flag)
        victims = [await start(name) for name in ("db-1", "db-10")]

        for count, victim in enumerate(victims, 1):
            await victim.process.kill()
            await eventually(lambda count=count: len(mails) == count, "a mail")
        for receiver, count in ((chat, 2), (internal, 2), (pager, 1)):
            await receiver.has(count)
        states = {one["labels"]["member"]: one["status"]["state"] for one in await manager.alerts()}

    assert states == {"db-1": "suppressed", "db-10": "active"}
    assert [body["commonLabels"]["member"] for body in pager.bodies] == ["db-10"]
    assert ["tinyproxy" in receiver.heads[0] for receiver in (chat, internal)] == [True, False]
    assert mails[0]["Subject"] == "Open in dc1: db-1 failed: its process ended"
    assert mails[0].get_content_type() == "text/plain"
    log = observer.process.log.read_text()
    assert f"add its host to NO_PROXY receiver={internal.host}" in log
    assert SECRET not in log


async def test_an_alert_outlives_a_slow_clock_and_a_newcomer(tmp_path, monkeypatch, caplog):
    true_time = time.time
    set_wall_clock(monkeypatch, lambda: true_time() - 600)
    async with alertmanagers(tmp_path / "manager") as (manager,):
        notify = (Receiver(f"{manager.url}/api/v2/alerts", Format.ALERTMANAGER),)

        async def summaries(agent):
            await eventually(lambda: agent.monitor.metrics.notifications["delivered"], "the alert")
            return [alert["annotations"]["summary"] for alert in await manager.alerts()]

        async with running("witness", pool=WATCHFUL, notify=notify) as witness:
            await witness.monitor.start()
            async with running("db", pool=WATCHFUL) as db:
                await witness.agent.join(db.gossip)
            witnessed = await summaries(witness)
            async with running("newcomer", pool=WATCHFUL, notify=notify) as newcomer:
                await newcomer.monitor.start()
                await newcomer.agent.join(witness.gossip)
                heard = await summaries(newcomer)

    assert witnessed == heard == ["db: its process ended"]
    assert "behind Alertmanager's" in caplog.text
