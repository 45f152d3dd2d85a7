"""The files of ``gossip init -ci``: HTTPS, and a token that may fire one event.

The private key, its certificate and the CA's certificate share one file, so that an interruption
cannot leave parts that do not match. The job's copy of the CA is taken from that file.
"""

import json
import re
import secrets
import shlex
from contextlib import suppress
from typing import Any
lazy from collections.abc import Iterator, Sequence
lazy from pathlib import Path

from agent.commands.setup.address import is_written_in
from agent.commands.setup.files import File
from agent.commands.setup.hcl_text import to_hcl
from agent.commands.setup.running import socket_address
from agent.commands.setup.service import CONFIG_DIR
from agent.commands.support.base import CommandError
from agent.http.guard import parse_ip
from agent.tls.certificates import UnsavedAuthority, make_certificate
from agent.tls.https import names_in
from gossip.errors import ConfigError
from gossip.system.sockets import own_ip
from gossip.wire.address import join_host_port, plain_ip
lazy from agent.config.schema import AgentConfig

__all__ = ["ci_files", "ci_warnings"]

PORT = 8501
DAYS = 5 * 365
"""As long as a CA of ``gossip tls``, because a renewal replaces the job's CA too."""
_KEY = "agent-key.pem"
_EVERYWHERE = "0.0.0.0"  # noqa: S104 - the default of -bind
_READS_CHECKS = 'service "" { policy = "read" }'
"""Without this rule, a stopped rollout does not name a service's critical check."""
_RENEW = "delete ci/*.pem, run init with only -ci and any -dir, and reload"
_DNS_NAME = re.compile(r"[\w-]+(\.[\w-]+)*", re.ASCII)


def ci_files(
    event: str,
    config: AgentConfig,
    folder: Path,
    planned: Sequence[File] = (),
    *,
    keep_edits: bool = False,
) -> tuple[list[File], str]:
    """Plan the files, in the order in which to write them, and say what the job needs.

    A token or a certificate that exists is kept. So are the HTTPS settings that `config` has.
    With `keep_edits`, an edited ci.hcl that still names `event` is no difference.

    Raises:
        CommandError: the event's name, the settings or an existing file cannot be used.
    """
    if not re.fullmatch(r"[\w.:/@-]+", event):  # an empty name would allow all events
        raise CommandError("flag -ci: name one event, in letters, digits and characters of _.:/@-")
    if config.acl_datacenter or config.http_config.trust_local:
        raise CommandError("flag -ci: cannot be combined with ACLs, or with trust_local = true")
    local, host = socket_address(config), _host(config)
    place, hosts = config.addresses.https or config.lan_bind, [host]
    if not config.addresses.https and _is_bind_chosen(config, folder, planned):
        place = _EVERYWHERE
        with suppress(ConfigError):
            hosts.append(own_ip(_EVERYWHERE))
    port = config.ports.https if config.ports.https > 0 else PORT
    # In a subfolder, or the agent would warn of files that it does not read as settings.
    token, key, ca = (folder / "ci" / name for name in ("ci.token", _KEY, "ca.pem"))
    files = [File(token, _existing(token) or f"{secrets.token_hex(32)}\n", is_secret=True)]
    rules = f'event "{event}" {{ policy = "write" }} node "" {{ policy = "read" }}'
    if json.dumps(rules, ensure_ascii=False) not in _existing(folder / "ci.hcl"):
        rules += f" {_READS_CHECKS}"  # a token of release 0.6.0 keeps its rules
    by_comment: dict[str, dict[str, Any]] = {
        f"A CI job may fire the events whose names begin with {event}, and read their receipts.": {
            "http_tokens": [{"name": "ci", "secret_file": str(token), "rules": rules}]
        },
        "Local users need a token too. Root and handlers use http.sock in the data directory.": {
            "http_config": {"trust_local": False}
        },
        "The job connects over HTTPS.": {
            "addresses": {"https": place},
            "ports": {"https": port},
        },
    }
    copies = {"CONSUL_HTTP_TOKEN_FILE": token}
    if config.https.cert_file in {"", str(key)}:
        files += _certificate_files(key, ca, [*hosts, *_allowed_hosts(config)])
        copies["CONSUL_CACERT"] = ca
        by_comment[f"To renew: {_RENEW}."] = {
            "tls": {"https": {"cert_file": str(key), "key_file": str(key)}}
        }
    parts = (f"# {comment}\n{to_hcl(values)}" for comment, values in by_comment.items())
    names_event = re.search(rf'event \\?"{re.escape(event)}\\?"', _existing(folder / "ci.hcl"))
    if not (keep_edits and names_event):
        files.append(File(folder / "ci.hcl", "\n".join(parts)))
    url = shlex.quote(f"https://{join_host_port(host, port)}")
    variables = " ".join(f"{name}={file.name}" for name, file in copies.items())
    members = "sudo gossip members"
    if folder != CONFIG_DIR:
        members = f"gossip members -http-addr={shlex.quote(local)}"
    return files, (
        f"Copy {' and '.join(map(str, copies.values()))} to the CI job."
        " The token is a secret. In the job:\n"
        f"  export CONSUL_HTTP_ADDR={url} {variables}\n"
        "On this machine, commands now need the agent's socket, as root or as the agent's user:\n"
        f"  {members}"
    )


def ci_warnings(files: Sequence[File], config: AgentConfig) -> Iterator[str]:
    """Say what the planned `files` lack, above all the kept ones."""
    if any(file.path.name == _KEY for file in files):
        for name in config.http_config.allow_hosts:
            if not _is_host(name.strip("[]").rstrip(".")):
                yield f"-allow-host={name} is not in the certificate, which takes only plain names"
    for file in files:
        if file.path.name == "ci.hcl" and json.dumps(_READS_CHECKS)[1:-1] not in file.text:
            yield (
                "CI's token is not told which check of a service has failed."
                f" To allow that, remove {file.path}, run this again, and reload"
            )
        elif file.path.name == _KEY and (hosts := _uncertified(file.text, config)):
            yield (
                f"the certificate in {file.path} is kept, and is not valid for {', '.join(hosts)}."
                f" For a new one, {_RENEW}; the job then needs the new ca.pem"
            )


def _is_bind_chosen(config: AgentConfig, folder: Path, planned: Sequence[File]) -> bool:
    """Whether init narrowed the default for the seeds. The job may call on another network."""
    path = folder / "address.hcl"
    text = next((file.text for file in planned if file.path == path), _existing(path))
    if "{{" in text:
        # A template may have been anchored by hand, or select another interface by now.
        # A repeat then keeps to what the first run decided.
        kept = _existing(folder / "ci.hcl")
        if f'https = "{config.lan_bind}"' in kept:
            return False
        if f'https = "{_EVERYWHERE}"' in kept:
            return True
    return is_written_in(text, config.lan_bind) and ":" not in config.lan_bind


def _allowed_hosts(config: AgentConfig) -> list[str]:
    """Return the values of -allow-host that a certificate can have, as it spells them."""
    names = (name.strip("[]").rstrip(".").lower() for name in config.http_config.allow_hosts)
    return [str(parse_ip(name) or name) for name in names if _is_host(name)]


def _is_host(name: str) -> bool:
    return bool(parse_ip(name) or _DNS_NAME.fullmatch(name))


def _uncertified(chain: str, config: AgentConfig) -> list[str]:
    try:
        names = names_in(chain.encode())
    except ValueError:  # the agent says what is wrong with it
        return []
    return [host for host in _allowed_hosts(config) if host not in names]


def _host(config: AgentConfig) -> str:
    """Return the IP address that the job calls: that of HTTPS, or else the one that members use."""
    place = config.addresses.https
    if place in {"", config.lan_bind}:
        place = config.advertise_addr or config.lan_bind
    try:
        return plain_ip(own_ip(place.split()[0]))
    except ConfigError as error:
        raise CommandError(f"flag -ci: {error}") from None


def _certificate_files(key: Path, ca: Path, hosts: Sequence[str]) -> list[File]:
    if not (chain := _existing(key)):
        authority = UnsavedAuthority(DAYS)
        ips = [host for host in hosts if parse_ip(host)]
        names = [host for host in hosts if host not in ips]
        pair = make_certificate(authority, "localhost", DAYS, dns_names=names, ip_addresses=ips)
        chain = (pair.key + pair.certificate + authority.pem).decode()
    # Match only the certificates, since a user may have moved the key behind them.
    found = re.findall(r"-+BEGIN CERTIFICATE-+[^-]+-+END CERTIFICATE-+", chain)
    if not found:
        raise CommandError(f"{key} has no certificate; delete it and {ca.name} to get new ones")
    return [File(key, chain, is_secret=True), File(ca, f"{found[-1]}\n")]


def _existing(path: Path) -> str:
    try:
        return path.read_text("utf-8", "replace")
    except FileNotFoundError:
        return ""
    except OSError as error:
        raise CommandError(f"cannot read {path}: {error.strerror}") from None
