"""``gossip tls``: create a CA and certificates for TLS between agents."""

lazy import datetime as dt
lazy from collections.abc import Iterator
lazy from pathlib import Path

from agent.commands.support.base import FORMAT, Command, CommandError
from agent.flags import Flag, UsageError
from gossip.system.paths import exists
lazy from agent.commands.support.base import Context
lazy from agent.tls.certificates import Authority, Pair, make_authority, make_certificate, save_new
lazy from gossip.errors import GossipError

__all__ = ["COMMAND"]

CA_DAYS = 5 * 365
CERTIFICATE_DAYS = 365
MAX_NUMBER = 10_000
"""Limit on the certificates of one kind in a directory."""
_FOR_CERTIFICATES = frozenset(
    {"server", "client", "dc", "node", "ca", "key", "additional-dnsname", "additional-ipaddress"}
)
SERVER_WARNING = (
    "a server certificate lets its holder act as a server "
    "and receive tokens: copy it to servers only"
)


def run(context: Context) -> int:
    """Run ``ca create`` or ``cert create``."""
    makers = {"ca create": _create_authority, "cert create": _create_certificate}
    make = makers.get(" ".join(context.args))
    if make is None:
        raise UsageError(['say "ca create" or "cert create"'])
    try:
        saved = make(context)
    except GossipError as error:
        raise CommandError(str(error)) from None
    except OSError as error:
        raise CommandError(f"cannot write {error.filename}: {error.strerror}") from None
    if context.json:
        context.print_json({"Saved": [str(path) for path in saved]})
    else:
        for path in saved:
            context.print(f"==> Saved {path}")
    return 0


def _create_authority(context: Context) -> tuple[Path, Path]:
    if wrong := sorted(_FOR_CERTIFICATES & context.flags.values.keys()):
        raise UsageError([f"flag -{name}: is for `tls cert create`" for name in wrong])
    domain = _domain(context)
    files = Path(f"{domain}-agent-ca.pem"), Path(f"{domain}-agent-ca-key.pem")
    for path in files:
        if exists(path):
            raise CommandError(f"{path} already exists")
    save_new(make_authority(_days(context, CA_DAYS)), *files)
    return files


def _create_certificate(context: Context) -> tuple[Path, Path]:
    flags = context.flags
    if flags.on("server") == flags.on("client"):
        raise UsageError(["give either -server or -client"])
    if flags.text("node") and not flags.on("server"):
        raise UsageError(["flag -node: needs -server"])
    kind = "server" if flags.on("server") else "client"
    domain, datacenter = _domain(context), _name(flags.text("dc", "dc1"), "dc")
    name = f"{kind}.{datacenter}.{domain}"
    names = [text.strip() for text in flags.list("additional-dnsname") if text.strip()]
    if node := flags.text("node"):
        names.append(f"{node}.{name}")
    authority = Authority(
        Path(flags.text("ca", f"{domain}-agent-ca.pem")),
        Path(flags.text("key", f"{domain}-agent-ca-key.pem")),
    )
    days = _days(context, CERTIFICATE_DAYS)
    pair = make_certificate(
        authority,
        name,
        days,
        dns_names=names,
        ip_addresses=[text.strip() for text in flags.list("additional-ipaddress")],
    )
    files = _save(pair, f"{datacenter}-{kind}-{domain}")
    if kind == "server":
        context.note(SERVER_WARNING)
    _note_end(context, authority, days)
    return files


def _save(pair: Pair, prefix: str) -> tuple[Path, Path]:
    """Write both files under the first number that is free."""
    for certificate, key in _names(prefix):
        if exists(certificate) or exists(key):
            continue
        try:
            save_new(pair, certificate, key)
        except FileExistsError:  # created concurrently by another process
            continue
        return certificate, key
    raise CommandError(f"there are {MAX_NUMBER} certificates {prefix}-*.pem here already")


def _names(prefix: str) -> Iterator[tuple[Path, Path]]:
    for number in range(MAX_NUMBER):
        yield Path(f"{prefix}-{number}.pem"), Path(f"{prefix}-{number}-key.pem")


def _note_end(context: Context, authority: Authority, days: int) -> None:
    end = authority.certificate.not_valid_after_utc
    own_end = dt.datetime.now(dt.UTC) + dt.timedelta(days=days)
    if end < own_end:
        context.note(f"the CA is valid until {end:%Y-%m-%d} only, and with it the certificate")
    else:
        context.note(f"the certificate expires on {own_end:%Y-%m-%d}")


def _domain(context: Context) -> str:
    return _name(context.flags.text("domain", "consul").rstrip("."), "domain")


def _name(text: str, flag: str) -> str:
    """Validate and lower-case a flag value that is used in DNS names and file names."""
    name = text.lower()
    if not name.isascii() or not name.replace("-", "").replace("_", "").replace(".", "").isalnum():
        raise UsageError([f'flag -{flag}: "{text}" has characters that are not allowed in names'])
    return name


def _days(context: Context, default: int) -> int:
    return int(context.flags.values.get("days", default))


COMMAND = Command(
    "tls",
    "ca create | cert create -server|-client",
    "Creates certificates for TLS between agents in the current directory, with the same file "
    "names as `consul tls`. Existing files are never overwritten.\n\n"
    "Keep the CA's key away from the agents: anyone who has it can issue server certificates.",
    flags=(
        Flag("server", "Make a certificate for a server."),
        Flag("client", "Make a certificate for a client."),
        Flag(
            "dc",
            "Datacenter of the agent; it is part of a server's name (default dc1).",
            value="name",
        ),
        Flag(
            "domain",
            "Domain of the agents, as in their configuration (default consul).",
            value="name",
        ),
        Flag(
            "days",
            "Validity in days (default 365, for a CA 1825).",
            value="count",
            integer=True,
        ),
        Flag("node", "Name of the server's node, for one more DNS name.", value="name"),
        Flag("additional-dnsname", "DNS name besides localhost.", value="name", many=True),
        Flag("additional-ipaddress", "IP address besides 127.0.0.1.", value="ip", many=True),
        Flag("ca", "Certificate of the CA (default <domain>-agent-ca.pem).", value="path"),
        Flag("key", "Key of the CA (default <domain>-agent-ca-key.pem).", value="path"),
        FORMAT,
    ),
    examples=(
        ("gossip tls ca create", "Make a CA: consul-agent-ca.pem and consul-agent-ca-key.pem."),
        (
            "gossip tls cert create -server -dc=dc1",
            "Create dc1-server-consul-0.pem and dc1-server-consul-0-key.pem for a server.",
        ),
    ),
    run=run,
    words=("ca", "cert"),
)
