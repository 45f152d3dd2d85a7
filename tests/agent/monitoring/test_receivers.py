"""One request to a receiver: its route, headers and errors, and the services behind Apprise."""

import asyncio
import json
import socket
import ssl
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from aiosmtpd.smtp import SMTP

from agent.commands.support.keys import POOL_FLAGS, read_keys
from agent.config.parse import parse
from agent.config.schema import AgentConfigError
from agent.decode import Body
from agent.flags import parse_flags
from agent.model.receivers import Format, Receiver, receiver_definition
from agent.monitoring.incidents.incident import Incident, Kind
from agent.monitoring.notifications import bodies, services
from agent.monitoring.notifications.bodies import Note, chat_text, plain_text
from agent.monitoring.notifications.errors import PostError
from agent.monitoring.notifications.lengths import body_for
from agent.monitoring.notifications.posting import post
from agent.monitoring.notifications.trial import send_tests
from agent.net import apprise_child
from agent.net.dial import Dialer
from agent.net.proxies import proxy_for
from tests.support.receivers import SECRET, hook
from tests.support.tls import Certificates

pytestmark = pytest.mark.slow

NAME = "<b>@everyone</b>"
OPEN = Note("1f", f"Open in dc1: {NAME} failed. Next: Start it.", "failure", is_end=False)


@pytest.mark.parametrize(
    ("url", "proxy"),
    [
        ("https://hooks.example.com/a", "http://secure:3128"),
        ("http://u:p@chat.example.com:8065/a", "http://plain:3128"),
        ("http://notcorp.test/a", "http://plain:3128"),
        ("http://u:p@chat.corp.test:8065/a", None),
        ("http://10.1.2.3/a", None),
        ("http://127.0.0.9:80/a", None),
        ("https://[::1]/a", None),
        ("http://LOCALHOST./a", None),
    ],
)
def test_the_variables_choose_the_proxy(monkeypatch, url, proxy):
    monkeypatch.setenv("https_proxy", "secure:3128")
    monkeypatch.setenv("http_proxy", "http://plain:3128")
    monkeypatch.setenv("no_proxy", "*.corp.test, 10.0.0.0/8")

    assert proxy_for(url) == proxy


async def test_a_request_has_its_headers_its_login_and_its_exact_url(tmp_path):
    certificates = Certificates(tmp_path)
    certificates.make("localhost")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificates.path("localhost"), certificates.path("localhost-key"))
    async with hook(ssl=tls) as chat:
        url = f"https://u:p%40@{chat.host.replace('127.0.0.1', 'localhost')}/a%2Fb?sp=%2Frun"
        entry = {"url": url, "headers": {"X-Key": "k"}, "ca_file": str(certificates.path("ca"))}
        (tmp_path / "a.json").write_text(json.dumps({"notify": [entry]}))
        (receiver,) = parse(["-dev", f"-config-file={tmp_path / 'a.json'}"]).notify

        await post(receiver, {})
        with pytest.raises(PostError, match="tls: unable to get local issuer"):
            await post(Receiver(url), {})

    (head,) = chat.heads
    for line in (
        "POST /a%2Fb?sp=%2Frun ",
        "X-Key: k",
        "Basic dTpwQA==",
        "User-Agent: gossip-agent/",
    ):
        assert line in head


async def test_a_test_shows_the_refusal_without_the_secrets_that_it_repeats(caplog):
    async with hook() as chat:
        chat.status = lambda _: 400
        chat.answer = f"Cannot send\x1b an empty message to \\/{SECRET}"
        flags = ["-dev", f"-notify={chat.url}", f"-notify=ntfy://{chat.host}/{SECRET}"]
        results = await send_tests(parse(flags))

    assert [(one["Host"], one["Error"]) for one in results] == [
        (chat.host, "HTTP 400"),
        ("ntfy://", "HTTP 400"),
    ]
    assert results[0]["Body"] == "Cannot send an empty message to \\/***"
    assert "an empty message" in results[1]["Body"]
    assert SECRET not in f"{results} {caplog.text}"


@pytest.mark.parametrize("headers", ["Content-Length: 1\r\n" * 2, f"X: {'x' * 12000}\r\n"], ids=len)
async def test_a_sloppy_success_is_a_delivery(headers):
    async with hook() as chat:
        chat.headers = headers
        await post(Receiver(chat.url.replace("127.0.0.1", "127.1")), {})

    assert chat.bodies == [{}]


async def test_recipients_that_do_not_get_a_message_are_an_error():
    with pytest.raises(AgentConfigError, match="malformed recipient"):
        parse(["-dev", "-notify=mailto://127.0.0.1?from=a@example.com&to=ops@example.com&cc=oops"])
    async with hook() as chat:
        chat.status = lambda body: 200 if body["topic"] == "ops" else 403
        with pytest.raises(PostError, match="only some"):
            await services.send(Receiver(f"ntfy://{chat.host}/ops/gone", Format.APPRISE), OPEN)


def test_the_text_of_an_error_does_not_make_it_partial():
    assert not PostError(apprise_child.PARTIAL).is_partial
    assert PostError("in other words", is_partial=True).is_partial


async def test_a_refused_copy_is_a_partial_delivery():
    class Mailbox:
        async def handle_RCPT(self, _server, _session, envelope, address, _options):  # noqa: N802 - aiosmtpd's name
            if address.startswith("gone"):
                return "550 no such user"
            envelope.rcpt_tos.append(address)
            return "250 OK"

    serve = asyncio.get_running_loop().create_server
    async with await serve(lambda: SMTP(Mailbox(), hostname="mx"), "127.0.0.1", 0) as server:
        url = f"mailto://127.0.0.1:{server.sockets[0].getsockname()[1]}?from=a@example.com"
        for to, is_partial in (("ops", True), ("gone-too", False)):
            receiver = Receiver(f"{url}&to={to}@example.com&cc=gone@example.com", Format.APPRISE)
            with pytest.raises(PostError) as caught:
                await services.send(receiver, OPEN)
            assert caught.value.is_partial == is_partial


@pytest.mark.parametrize(
    ("status", "target", "option", "error"),
    [
        (301, "/", "", "HTTP 301"),
        (302, "/login", "", "HTTP 302"),
        (307, "/?next=ntfy", "", "HTTP 307"),
        (307, "/", "", ""),
        (308, "/new", "", ""),
        (307, "/new", "&redirect=yes", ""),
    ],
)
async def test_apprise_follows_only_a_service_that_has_moved(status, target, option, error):
    received = []

    async def page(request):
        received.append(bool(await request.read()))
        return web.json_response({})

    async with hook() as chat, RawTestServer(page) as other:
        chat.status = lambda _: status
        chat.headers = f"Location: {other.make_url(target)}\r\n"
        flag = f"-notify=ntfy://{chat.host}/topic?mode=private{option}"
        (result,) = await send_tests(parse(["-dev", flag]))

    assert (result["Error"], received) == (error, [] if error else [True])


async def test_a_user_without_a_password_gets_a_colon_and_stays_secret():
    async with hook() as chat:
        chat.status = lambda _: 401
        chat.answer = "unknown: czNjcmV0czo"
        (result,) = await send_tests(parse(["-dev", f"-notify=http://s3crets@{chat.host}"]))

    assert "Basic czNjcmV0czo=" in chat.heads[0]
    assert result["Body"] == "unknown: ***"


async def test_a_silent_first_address_does_not_hide_the_second(monkeypatch):
    loop = asyncio.get_running_loop()
    connect = loop.sock_connect

    async def connect_or_hang(sock, address):
        await (loop.create_future() if address[0] == "127.0.0.2" else connect(sock, address))

    async with hook() as chat, asyncio.timeout(30):
        port = int(chat.host.partition(":")[2])
        found = [
            (socket.AF_INET, socket.SOCK_STREAM, 6, "", (f"127.0.0.{n}", port)) for n in (2, 1)
        ]
        monkeypatch.setattr(loop, "sock_connect", connect_or_hang)
        monkeypatch.setattr(loop, "getaddrinfo", AsyncMock(return_value=found))

        await post(Receiver(f"http://localhost:{port}/"), {})
        _, writer = await Dialer(Mock(resolve=loop.getaddrinfo)).connect("localhost", port)
        writer.close()

    assert (chat.bodies, writer.get_extra_info("peername")) == ([{}], ("127.0.0.1", port))


STAND_IN = """
import json, pathlib, runpy, sys, unittest.mock as mock
with mock.patch("requests.post") as post:
    post.return_value = mock.Mock(status_code=200, headers={}, content=b"{}")
    runpy.run_path(sys.argv[1], run_name="__main__")
data = post.call_args.kwargs["data"]
if isinstance(data, bytes):  # ntfy, since Apprise 2.5
    data = data.decode()
pathlib.Path(sys.argv[2]).write_text(data if isinstance(data, str) else json.dumps(data))
"""
"""Runs the child, and saves what Apprise would post. The addresses of most services are fixed."""


async def test_names_stay_text_and_an_end_resolves_the_page(monkeypatch, tmp_path):
    python, *_, child = services.COMMAND
    monkeypatch.setattr(services, "COMMAND", (python, "-c", STAND_IN, child, f"{tmp_path}/sent"))

    async def sent(url, note):
        await services.send(Receiver(url, Format.APPRISE), note)
        return json.loads((tmp_path / "sent").read_text())

    discord = await sent(f"discord://{'1' * 18}/{SECRET}", OPEN)
    ntfy = await sent(f"ntfy://127.0.0.1/{SECRET}", OPEN)
    pages = [
        await sent(f"pagerduty://{SECRET}@key?region=eu", note)
        for note in (OPEN, OPEN._replace(type="info", is_end=True))
    ]

    assert "`<\u200bb>@\u200beveryone<\u200b/b>` failed" in discord["content"]
    assert (ntfy["title"], ntfy["message"]) == (f"Open in dc1: {NAME} failed", OPEN.text)
    assert [(page["event_action"], page["dedup_key"]) for page in pages] == [
        ("trigger", "1f"),
        ("resolve", "1f"),
    ]


STEP = "Run `gossip explain web.0`."


def outage(word, count, step=STEP):
    names = " ".join(f"{word}{number}" for number in range(count))
    incident = Incident("1f", Kind.UNHEALTHY, "lan", (), 0, None, "", "", step, news=f"{names}.")
    return bodies.note(incident, Mock(datacenter="dc1"))


async def test_what_apprise_posts_is_within_the_services_limit(monkeypatch, tmp_path):
    python, *_, child = services.COMMAND
    monkeypatch.setattr(services, "COMMAND", (python, "-c", STAND_IN, child, f"{tmp_path}/sent"))

    async def sent(url, word="wéb."):
        await services.send(Receiver(url, Format.APPRISE), outage(word, 400))
        return json.loads((tmp_path / "sent").read_text())

    summary = (await sent(f"pagerduty://{SECRET}@key"))["payload"]["summary"]
    content = (await sent(f"discord://{'1' * 18}/{SECRET}?ping=@everyone,@12,@34"))["content"]

    assert 1010 < len(summary) <= 1024
    assert summary.endswith(f" ... Next: {STEP}")
    assert 1975 < len(content) <= 2000
    assert "` ... Next: Run '`gossip explain web.0`'." in content
    assert "@everyone" in content
    for form in ("html", "markdown"):
        message = (await sent(f"pover://{'u' * 30}@{'t' * 30}?format={form}", "a&b<"))["message"]
        assert 1000 < len(message) <= 1024
        assert "&amp;" in message
        assert " ... Next: Run " in " ".join(message.split())


@pytest.mark.parametrize(
    "url",
    [
        "ntfy://host/topic",
        "slack://a/b/c",
        "pagerduty://a@b?overflow=split",
        "discord://1/t?format=markdown",
        "discord://1/t?template=/etc/embed.json",
    ],
)
def test_a_service_that_takes_a_long_message_gets_it_as_it_is(url):
    note = outage("web.", 400)

    assert body_for(Receiver(url, Format.APPRISE), note, chat_text) == chat_text(note.text)


@pytest.mark.parametrize(("extra", "is_cut"), [(0, False), (1, True)])
@pytest.mark.parametrize("url", ["pagerduty://a@b", "pover://a@b"])
def test_only_a_message_beyond_the_limit_is_cut(url, extra, is_cut):
    note = outage("é" * (1024 + extra - len(outage("", 1).text)), 1)

    body = body_for(Receiver(url, Format.APPRISE), note, plain_text)

    assert body == (f"Open in dc1: ... Next: {STEP}" if is_cut else note.text)


@pytest.mark.parametrize(
    "note",
    [outage("@<", 900), outage("🔥", 900), outage("web", 3, step=f"Ask {'@' * 3000}.")],
    ids=["escapes", "emoji", "a long step"],
)
def test_a_cut_message_fits_with_its_escapes(note):
    body = body_for(
        Receiver("discord://1/t", Format.APPRISE), note, partial(chat_text, entities=False)
    )

    assert len(body.encode("utf-16-le")) <= 2 * 2000
    assert body.count("`") % 2 == 0
    assert body.startswith("Open in dc1: ")
    assert " ... Next: " in body


async def test_apprise_is_stopped_at_the_deadline(monkeypatch):
    monkeypatch.setattr(services, "TIMEOUT", 0.01)
    async with hook() as chat:
        chat.status = lambda _: None
        with pytest.raises(PostError, match="no answer within"):
            await services.send(Receiver(f"ntfy://{chat.host}/topic", Format.APPRISE), OPEN)


def test_without_the_extra_the_error_says_how_to_install_it(monkeypatch):
    python, *rest = apprise_child.COMMAND
    without_packages = (python, "-IS", *rest)
    monkeypatch.setattr("agent.config.receivers.COMMAND", without_packages)

    with pytest.raises(AgentConfigError, match=r"to add the extra notify, .*apprise>="):
        parse(["-dev", "-notify=ntfy://127.0.0.1/not-checked-before"])


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_every_line_of_a_file_counts_or_gets_a_warning(tmp_path, encoding):
    lines = ["# chat", "http://a/1", "", SECRET, *(f" http://b{n}/ " for n in range(8))]
    (tmp_path / "urls").write_bytes("\r\n".join(lines).encode(encoding))

    config = parse(["-dev", f"-notify-file={tmp_path / 'urls'}"])

    assert [receiver.host for receiver in config.notify] == ["a", *(f"b{n}" for n in range(7))]
    assert [note.partition("urls, ")[2] for note in config.notes] == [
        "line 4 is skipped: the URL is not an http:// or https:// URL",
        "line 12 is skipped: the limit is 8 receivers",
    ]


def test_every_line_of_a_key_file_counts_or_gets_a_warning(tmp_path):
    (tmp_path / "keys").write_text(f"{'0a' * 16}\nold key\n{'0b' * 16}\n")
    context = Mock(flags=parse_flags(POOL_FLAGS, [f"-key-file={tmp_path / 'keys'}"]))

    assert read_keys(context) == [b"\x0a" * 16, b"\x0b" * 16]
    assert "line 2 is not a key" in context.note.call_args.args[0]


def test_headers_and_labels_may_be_blocks_of_hcl():
    text = 'notify { url = "http://a" format = "alertmanager" headers { X-A = "b" } labels { team = "db" } }'

    (receiver,) = parse(["-dev", f"-hcl={text}"]).notify

    assert (receiver.headers, receiver.labels) == ((("X-A", "b"),), (("team", "db"),))


@pytest.mark.parametrize(
    ("text", "form"),
    [(" json ", Format.JSON), ("\tAlertmanager\n", Format.ALERTMANAGER), (" ", Format.JSON)],
)
def test_white_space_around_a_format_is_dropped(text, form):
    assert receiver_definition(Body({"url": "http://127.0.0.1:9", "format": text})).format is form
