"""The values that follow from an agent's settings: addresses, roles, paths and secrets."""

from functools import cached_property
from itertools import chain
from operator import attrgetter
from pathlib import Path

from agent.config.addresses import bind_problem, decode_rpc_addr
from agent.config.declaration import Kind
from agent.config.dns import is_domain
from agent.config.settings import DECLARED, AgentSettings
from agent.model.secrets import secrets_in
from gossip.wire.keyring import decode_key
lazy from agent.model.watches import Plan, event_handler_plans

__all__ = ["UncheckedConfig"]

WAN_REAP_TIMEOUT = 72 * 3600.0
"""Consul's default of ``reconnect_timeout_wan``."""


class UncheckedConfig(AgentSettings):
    """The settings and their derived values, which may be invalid. The rules read this class."""

    @property
    def http_binds(self) -> tuple[str, ...]:
        """Where the HTTP interface listens: IP addresses and ``unix://`` paths; empty when off."""
        if self.ports.http < 0:
            return ()
        return tuple((self.addresses.http or self.client_addr).split())

    @property
    def https_binds(self) -> tuple[str, ...]:
        """The IP addresses that are configured for HTTPS; empty when off."""
        if self.ports.https < 0:
            return ()
        places = (self.addresses.https or self.client_addr).split()
        return tuple(place for place in places if not bind_problem(place, ""))

    @property
    def dns_binds(self) -> tuple[str, ...]:
        """The IP addresses at which DNS is served; empty when off."""
        places = (self.addresses.dns or self.client_addr).split() if self.ports.dns >= 0 else []
        return tuple(place for place in places if not bind_problem(place, ""))

    @cached_property
    def dns_domains(self) -> tuple[str, ...]:
        """The domains of DNS names in lower case, without outer dots, the longest first."""
        domains = (
            one.strip(".").lower() for one in (self.domain, self.alt_domain) if is_domain(one)
        )
        return tuple(sorted(domains, key=len, reverse=True))

    @property
    def dns_token(self) -> str:
        """The token for DNS queries."""
        return self.acl_dns_token or self.acl_token

    @property
    def lan_bind(self) -> str:
        """IP address of the LAN pool."""
        return self.serf_lan or self.bind_addr

    @property
    def wan_bind(self) -> str:
        """IP address of the WAN pool."""
        return self.serf_wan or self.bind_addr

    @property
    def wan_reap_timeout(self) -> float:
        """Seconds until a failed WAN member is reaped, unless `remembers_datacenters` keeps it."""
        return (
            WAN_REAP_TIMEOUT if self.reconnect_timeout_wan is None else self.reconnect_timeout_wan
        )

    @property
    def remembers_datacenters(self) -> bool:
        """Whether the WAN pool keeps the servers of a datacenter that has no live one."""
        return self.reconnect_timeout_wan is None

    @property
    def runs_wan(self) -> bool:
        """Whether this agent is a server with the WAN pool enabled."""
        return self.server and self.ports.serf_wan >= 0

    @property
    def leads(self) -> bool:
        """Whether this agent may lead its datacenter; `Agent.leads` says whether it does now."""
        return self.server and (self.bootstrap or self.dev or bool(self.store))

    @property
    def acl_allows(self) -> bool:
        """Whether a request is allowed when no rule matches."""
        return not self.acl_datacenter or self.acl_default_policy != "deny"

    @property
    def keeps_tokens(self) -> bool:
        """Whether this agent may lead the ACL datacenter."""
        return self.leads and self.datacenter == self.acl_datacenter

    @property
    def catalog_path(self) -> Path | None:
        """Where the catalog is kept; None keeps it in memory."""
        if self.dev or not self.data_dir:
            return None
        return Path(self.data_dir) / "catalog.db"

    @property
    def local_dir(self) -> Path | None:
        """Where registered services and checks are stored; None keeps them in memory."""
        return None if self.dev or not self.data_dir else Path(self.data_dir)

    @property
    def rpc_bind(self) -> tuple[str, int] | Path | None:
        """The IP address and port, or socket path, of Serf's RPC; None if disabled."""
        return decode_rpc_addr(self.rpc_addr) if self.rpc_addr else None

    @property
    def all_watches(self) -> tuple[Plan, ...]:
        """`watches`, plus the watches that implement `event_handlers`."""
        if not self.event_handlers:
            return self.watches
        timeout = self.event_handler_timeout
        plans = (event_handler_plans(entry, timeout) for entry in self.event_handlers)
        return (*self.watches, *chain.from_iterable(plans))

    @property
    def secrets(self) -> tuple[str, ...]:
        """The values to redact from all output. Some may be empty."""
        texts = (attrgetter(s.key)(self) for s in DECLARED if s.secret and s.kind is Kind.TEXT)
        tokens = (token.secret for token in self.http_tokens or ())
        return (*texts, *tokens, *secrets_in(self.services, self.checks, self.watches, self.notify))

    @property
    def gossip_keys(self) -> tuple[bytes, ...]:
        """The configured gossip key, if any; a keyring file takes precedence over it."""
        return (decode_key(self.encrypt.strip()),) if self.encrypt else ()

    def snapshot_path(self, pool: str) -> Path | None:
        """Return the snapshot file of pool ``local`` (LAN) or ``remote`` (WAN), if it has one."""
        if self.snapshot_file and pool == "local" and not self.dev:
            return Path(self.snapshot_file)
        if self.dev or not self.data_dir:
            return None
        return Path(self.data_dir) / "serf" / f"{pool}.snapshot"

    def owner_path(self, pool: str) -> Path | None:
        """Return the file that records whose the files of pool ``local`` or ``remote`` are."""
        return self.local_dir and self.local_dir / ("owner" if pool == "local" else "owner-wan")

    @property
    def tag_changes_path(self) -> Path | None:
        """The file that keeps the changes of ``gossip tags``, if they are stored."""
        return self.local_dir and self.local_dir / "tag-changes"

    @property
    def events_dir(self) -> Path | None:
        """The folder of the event log and its readers' cursors, if they are stored."""
        return None if self.dev or not self.data_dir else Path(self.data_dir) / "events"

    @property
    def history_path(self) -> Path | None:
        """The file of the history, if it is stored."""
        return None if self.dev or not self.data_dir else Path(self.data_dir) / "history.log"

    @property
    def retained_history_path(self) -> Path | None:
        """The file of the history's retained events, if they are stored."""
        return self.events_dir and self.events_dir / "retained-history"

    def keyring_path(self, pool: str) -> Path | None:
        """Return the keyring file of pool ``local`` (LAN) or ``remote`` (WAN), if it has one.

        As in Consul, an existing file overrides `encrypt`, because it reflects later rotations.
        """
        if self.dev or not self.data_dir or self.disable_keyring_file:
            return None
        return Path(self.data_dir) / "serf" / f"{pool}.keyring"
