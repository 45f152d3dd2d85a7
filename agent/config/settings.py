"""The settings that flags and files know.

Every setting has one entry in `SETTINGS`: its key in a file, the flag of the same meaning if there is
one, and its kind. `agent.config.layers` reads and merges their values.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING

from agent.config.addresses import announced_ip, bound_ip, bound_places, expanded, joined_addresses
from agent.config.consul_keys import CONSUL_FLAGS
from agent.flags import Flag
from agent.secrets.credentials import TOKENS

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

__all__ = ["CONFIG_FLAGS", "DECLARED", "SETTINGS", "Kind", "Setting"]


class Kind(Enum):
    """What a value looks like."""

    BOOL = auto()
    INT = auto()
    TEXT = auto()
    DURATION = auto()
    TEXTS = auto()
    MAP = auto()
    SERVICES = auto()
    CHECKS = auto()
    WATCHES = auto()


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting: a dotted `key` for files, perhaps a `flag` with its help `text`.

    A flag for a map takes a name and a value with the `separator` between them.
    """

    key: str
    kind: Kind
    flag: str = ""
    text: str = ""
    value: str = "value"
    aliases: tuple[str, ...] = ()
    secret: bool = False
    file: bool = True
    normalise: Callable[[str], str] = str
    separator: str = "="
    spread: Callable[[str], tuple[str, ...]] = lambda text: (text,)
    """What each of `Kind.TEXTS` stands for."""

    def as_flag(self) -> Flag:
        """The flag that sets this."""
        return Flag(
            self.flag,
            self.text,
            value="" if self.kind is Kind.BOOL else self.value,
            many=self.kind in {Kind.TEXTS, Kind.MAP},
            integer=self.kind is Kind.INT,
            secret=self.secret,
            aliases=self.aliases,
        )


def _gossip(block: str) -> tuple[Setting, ...]:
    """The tuning of one pool."""
    return (
        Setting(f"{block}.gossip_interval", Kind.DURATION),
        Setting(f"{block}.gossip_nodes", Kind.INT),
        Setting(f"{block}.probe_interval", Kind.DURATION),
        Setting(f"{block}.probe_timeout", Kind.DURATION),
        Setting(f"{block}.suspicion_mult", Kind.INT),
        Setting(f"{block}.retransmit_mult", Kind.INT),
    )


def _tls(prefix: str) -> tuple[Setting, ...]:
    """The settings of TLS between agents, under one of the places where Consul has had them."""
    return (
        Setting(f"{prefix}ca_file", Kind.TEXT),
        Setting(f"{prefix}ca_path", Kind.TEXT),
        Setting(f"{prefix}cert_file", Kind.TEXT),
        Setting(f"{prefix}key_file", Kind.TEXT),
        Setting(f"{prefix}verify_incoming", Kind.BOOL),
        Setting(f"{prefix}verify_outgoing", Kind.BOOL),
        Setting(f"{prefix}verify_server_hostname", Kind.BOOL),
    )


# fmt: off
DECLARED = (
    Setting("dev", Kind.BOOL, "dev", "Development mode: a server in memory on loopback, with fast failure detection.", file=False),
    Setting("server", Kind.BOOL, "server", "Announce this agent as a server."),
    Setting("bootstrap", Kind.BOOL, "bootstrap", "Have this server lead its datacenter and keep its catalog; one server of each does."),
    Setting("bootstrap_expect", Kind.INT, "bootstrap-expect", "Announce how many servers are expected before the first election.", "count"),
    Setting("datacenter", Kind.TEXT, "datacenter", "Datacenter of this agent: letters, digits, dashes and underscores (default dc1).", "name", aliases=("dc",), normalise=str.lower),
    Setting("node_name", Kind.TEXT, "node", "Name of this node, unique in its datacenter (default: the host name).", "name"),
    Setting("node_id", Kind.TEXT, "node-id", "UUID of this node (default: a random one, kept in the data directory).", "uuid", normalise=str.lower),
    Setting("node_meta", Kind.MAP, "node-meta", "Free text by key that the catalog shows with this node.", "key:value", separator=":"),
    Setting("disable_host_node_id", Kind.BOOL, "disable-host-node-id", "Node IDs are random and never derived from the host: only true is accepted."),
    Setting("tags", Kind.MAP, "tag", "Tag of this node that every member sees, besides Consul's own.", "name=value"),
    Setting("role", Kind.TEXT),
    Setting("data_dir", Kind.TEXT, "data-dir", "Directory for the state of this agent; required unless -dev is given.", "path"),
    Setting("data_dir_optional", Kind.BOOL, file=False),
    Setting("snapshot_file", Kind.TEXT),
    Setting("pid_file", Kind.TEXT, "pid-file", "File to which the process id is written.", "path"),
    Setting("bind_addr", Kind.TEXT, "bind", "IP address for gossip, UDP and TCP; :: takes IPv4 and IPv6 (default 0.0.0.0).", "ip", normalise=bound_ip),
    Setting("serf_lan", Kind.TEXT, "serf-lan-bind", "IP address for gossip in the LAN pool (default: -bind).", "ip", normalise=bound_ip),
    Setting("serf_wan", Kind.TEXT, "serf-wan-bind", "IP address for gossip in the WAN pool (default: -bind).", "ip", normalise=bound_ip),
    Setting("serf_lan_allowed_cidrs", Kind.TEXTS, "serf-lan-allowed-cidrs", "Network whose members are let into the LAN pool (default: all).", "cidr"),
    Setting("serf_wan_allowed_cidrs", Kind.TEXTS, "serf-wan-allowed-cidrs", "Network whose members are let into the WAN pool (default: all).", "cidr"),
    Setting("advertise_addr", Kind.TEXT, "advertise", "IP address that other members are told (default: -bind, or a private address).", "ip", normalise=announced_ip),
    Setting("advertise_addr_wan", Kind.TEXT, "advertise-wan", "IP address that members of the WAN pool are told (default: -advertise).", "ip", normalise=announced_ip),
    Setting("client_addr", Kind.TEXT, "client", "IP addresses for the HTTP interface, separated by spaces; :: takes IPv4 and IPv6 (default 127.0.0.1).", "ip", normalise=bound_places),
    Setting("addresses.http", Kind.TEXT, normalise=bound_places),
    Setting("ports.http", Kind.INT, "http-port", "Port of the HTTP interface; -1 turns it off, 0 lets the system choose (default 8500).", "port"),
    Setting("ports.serf_lan", Kind.INT, "serf-lan-port", "Port for gossip; 0 lets the system choose (default 8301).", "port"),
    Setting("ports.serf_wan", Kind.INT, "serf-wan-port", "Port for gossip among servers of all datacenters; -1 turns it off, 0 lets the system choose (default 8302 on servers).", "port"),
    Setting("ports.server", Kind.INT, "server-port", "Port on which a server takes requests that other agents forward; -1 turns it off, 0 lets the system choose (default 8300).", "port"),
    Setting("ports.dns", Kind.INT),
    Setting("ports.https", Kind.INT),
    Setting("ports.rpc", Kind.INT),
    Setting("start_join", Kind.TEXTS, "join", "Address to join at start; the agent stops when none of them answers.", "address", spread=joined_addresses),
    Setting("retry_join", Kind.TEXTS, "retry-join", "Address to join at start, tried again until one answers.", "address", spread=joined_addresses),
    Setting("retry_interval", Kind.DURATION, "retry-interval", "Time between attempts to join (default 30s).", "duration"),
    Setting("retry_max", Kind.INT, "retry-max", "Attempts to join before the agent stops; 0 goes on for ever (default 0).", "count"),
    Setting("start_join_wan", Kind.TEXTS, "join-wan", "Address of a server to join in the WAN pool at start; the agent stops when none of them answers.", "address", spread=joined_addresses),
    Setting("retry_join_wan", Kind.TEXTS, "retry-join-wan", "Address of a server to join in the WAN pool at start, tried again until one answers.", "address", spread=joined_addresses),
    Setting("retry_interval_wan", Kind.DURATION, "retry-interval-wan", "Time between attempts to join the WAN pool (default 30s).", "duration"),
    Setting("retry_max_wan", Kind.INT, "retry-max-wan", "Attempts to join the WAN pool before the agent stops; 0 goes on for ever (default 0).", "count"),
    Setting("strict_merge", Kind.BOOL),
    Setting("rejoin_after_leave", Kind.BOOL, "rejoin", "Join the members of the last run again even after a graceful leave, which otherwise forgets them."),
    Setting("encrypt", Kind.TEXT, "encrypt", "Gossip key: base64 of 16, 24 or 32 bytes, as `gossip keygen` prints it.", "key", secret=True),
    Setting("encrypt_verify_incoming", Kind.BOOL),
    Setting("encrypt_verify_outgoing", Kind.BOOL),
    Setting("disable_keyring_file", Kind.BOOL, "disable-keyring-file", "Keep the gossip keys in memory only."),
    Setting("log_level", Kind.TEXT, "log-level", "TRACE, DEBUG, INFO, WARN or ERR (default INFO).", "level", normalise=lambda level: "ERR" if level.upper() == "ERROR" else level.upper()),
    Setting("log_json", Kind.BOOL, "log-json", "Write the log as JSON, an object a line."),
    Setting("log_file", Kind.TEXT, "log-file", "File that gets the log too; the time of its start is added to its name.", "path"),
    Setting("log_rotate_bytes", Kind.INT, "log-rotate-bytes", "Size at which a new log file is started (default: any).", "bytes"),
    Setting("log_rotate_duration", Kind.DURATION, "log-rotate-duration", "Time after which a new log file is started (default 24h).", "duration"),
    Setting("log_rotate_max_files", Kind.INT, "log-rotate-max-files", "Older log files that are kept; 0 keeps all, -1 none (default 0).", "count"),
    Setting("leave_on_terminate", Kind.BOOL),
    Setting("skip_leave_on_interrupt", Kind.BOOL),
    Setting("reconnect_timeout", Kind.DURATION),
    Setting("reconnect_timeout_wan", Kind.DURATION),
    *_gossip("gossip_lan"),
    *_gossip("gossip_wan"),
    Setting("http_config.allow_write_http_from", Kind.TEXTS, "allow-write-http-from", "Network that may change state over HTTP, besides loopback.", "cidr"),
    Setting("http_config.allow_hosts", Kind.TEXTS, "allow-host", "Name by which clients may reach the HTTP interface, besides localhost and the agent's addresses.", "name"),
    Setting("http_config.allow_origins", Kind.TEXTS),
    Setting("http_config.block_endpoints", Kind.TEXTS),
    Setting("http_config.response_headers", Kind.MAP),
    Setting("limits.http_max_conns_per_client", Kind.INT),
    Setting("limits.kv_max_value_size", Kind.INT),
    Setting("limits.txn_max_req_len", Kind.INT),
    Setting("session_ttl_min", Kind.DURATION),
    Setting("acl.enabled", Kind.BOOL),
    *(Setting(key, Kind.TEXT, normalise=str.lower) for key in ("primary_datacenter", "acl_datacenter", "acl.default_policy", "acl_default_policy", "acl.down_policy", "acl_down_policy")),
    *(Setting(key, Kind.DURATION) for key in ("acl.token_ttl", "acl_ttl")),
    *(Setting(key, Kind.BOOL) for key in ("acl.enable_key_list_policy", "acl_enable_key_list_policy")),
    Setting("rpc_addr", Kind.TEXT, "rpc-addr", "Where Serf's RPC listens, for the serf command line: IP:port, [IPv6]:port or unix:///path (default: nowhere).", "address", normalise=expanded),
    Setting("rpc_auth", Kind.TEXT, "rpc-auth", "Key that clients of Serf's RPC have to know; required unless -rpc-addr is on loopback.", "key", secret=True),
    *_tls(""),
    Setting("verify_incoming_rpc", Kind.BOOL),
    *_tls("tls.defaults."),
    *_tls("tls.internal_rpc."),
    *(Setting(key, Kind.TEXT, secret=True) for keys in TOKENS.values() for key in keys),
    Setting("strict_http_methods", Kind.BOOL),
    Setting("services", Kind.SERVICES, secret=True),
    Setting("checks", Kind.CHECKS, secret=True),
    Setting("check_update_interval", Kind.DURATION),
    Setting("watches", Kind.WATCHES, secret=True),
    Setting("enable_script_checks", Kind.BOOL, "enable-script-checks", "Allow checks that run programs, also those that clients on this machine register."),
    Setting("enable_local_script_checks", Kind.BOOL, "enable-local-script-checks", "Allow checks that run programs in configuration files only."),
    Setting("event_handlers", Kind.TEXTS, "event-handler", "Program for events and queries of the pool, as `serf agent` takes it: user:deploy=..., query:load=..., member-join,member-leave=...", "filters=command"),
    Setting("serf_events", Kind.BOOL, "serf-events", "Fire plain Serf events, which run the handlers of Serf agents, instead of Consul's."),
    Setting("domain", Kind.TEXT, "domain", "Domain for names, reported and not served (default consul.).", "name"),
    Setting("protocol", Kind.INT, "protocol", "Consul protocol announced, 2 or 3 (default 2).", "number"),
    Setting("enable_debug", Kind.BOOL),
    Setting("disable_coordinates", Kind.BOOL),
    Setting("notes", Kind.TEXTS, file=False),
)
# fmt: on

SETTINGS: Mapping[str, Setting] = {setting.key: setting for setting in DECLARED}

CONFIG_FLAGS = (
    Flag(
        "config-file",
        "File with settings, JSON or HCL, or a directory of them.",
        value="path",
        many=True,
    ),
    Flag(
        "config-dir",
        "Directory whose *.json and *.hcl files are read in order.",
        value="path",
        many=True,
    ),
    Flag(
        "config-format",
        "Form of all these files, whatever their names end in: json or hcl.",
        value="form",
    ),
    Flag(
        "hcl",
        "Settings as a file has them, in HCL; they override the files.",
        value="text",
        many=True,
        secret=True,
    ),
    *(
        Flag(
            name,
            f"Consul's; sets nothing here (key {key}).",
            value=value,
            integer=value == "port",
            many=name in {"recursor", "primary-gateway"},
            hidden=True,
        )
        for name, (key, value) in CONSUL_FLAGS.items()
    ),
)
