"""``DebugConfig`` of ``/v1/agent/self``: the current configuration under Consul's names.

Keys of unsupported features are omitted, except for the few that tools read to see that a feature
is off. Secrets are shown as ``hidden``, whether or not they are set.
"""

from typing import Any

from agent.config.addresses import UNIX
from agent.durations import format_duration
from agent.version import API_LEVEL, REVISION
from gossip.system.discovery.forms import shown_seed
from gossip.wire.address import join_host_port
lazy from agent.config.blocks import TelemetrySettings
lazy from agent.config.schema import GossipTuning
lazy from agent.monitoring.monitor import Monitor

__all__ = ["debug_config"]

HIDDEN = "hidden"


def debug_config(monitor: Monitor) -> dict[str, Any]:
    """Return the configuration, sorted by key."""
    agent, http_port = monitor.agent, monitor.http_port
    config, member = agent.config, agent.cluster.local_member()
    pools = {"LAN": config.gossip_lan, "WAN": config.gossip_wan}
    shown = {
        "ACLAgentMasterToken": HIDDEN,
        "ACLAgentToken": HIDDEN,
        "ACLDatacenter": config.acl_datacenter or config.datacenter,
        "ACLDefaultPolicy": "allow" if config.acl_allows else "deny",
        "ACLDownPolicy": config.acl_down_policy,
        "ACLMasterToken": HIDDEN,
        "ACLToken": HIDDEN,
        "ACLTokenTTL": format_duration(config.acl_ttl),
        "ACLsEnabled": bool(config.acl_datacenter),
        "AdvertiseAddrLAN": member.addr,
        "AllowWriteHTTPFrom": list(config.http_config.allow_write_http_from),
        "BindAddr": config.bind_addr,
        "Bootstrap": config.bootstrap,
        "BootstrapExpect": config.bootstrap_expect,
        "CheckUpdateInterval": format_duration(config.check_update_interval),
        "ClientAddrs": config.client_addr.split(),
        "ConnectEnabled": False,
        "DNSAddrs": [
            f"{kind}://{join_host_port(*address)}"
            for address in monitor.dns_addresses
            for kind in ("tcp", "udp")
        ],
        "DNSDomain": config.domain,
        "DNSPort": monitor.dns_port,
        "DataDir": config.data_dir,
        "Datacenter": config.datacenter,
        "DevMode": config.dev,
        "DisableCoordinates": config.disable_coordinates,
        "DisableHostNodeID": True,
        "DisableKeyringFile": config.disable_keyring_file,
        "DisableRemoteExec": True,
        "EnableDebug": False,  # otherwise `consul debug` saves our error messages as profiles
        "EnableLocalScriptChecks": config.enable_local_script_checks,
        "EnableRemoteScriptChecks": config.enable_script_checks,
        "EnableUI": False,
        "EncryptKey": HIDDEN,
        "EncryptVerifyIncoming": config.encrypt_verify_incoming,
        "EncryptVerifyOutgoing": config.encrypt_verify_outgoing,
        "GRPCAddrs": [],
        "GRPCPort": -1,
        "HTTPAddrs": [_listener(bind, http_port) for bind in config.http_binds],
        "HTTPBlockEndpoints": list(config.http_config.block_endpoints),
        "HTTPMaxConnsPerClient": config.limits.http_max_conns_per_client,
        "HTTPPort": http_port,
        "HTTPResponseHeaders": dict(config.http_config.response_headers),
        "HTTPSAddrs": [_listener(*address) for address in monitor.https_addresses],
        "HTTPSPort": monitor.https_port,
        "LeaveOnTerm": config.leave_on_terminate,
        "Logging": {"LogLevel": config.log_level},
        "NodeID": agent.node_id,
        "NodeMeta": dict(config.node_meta),
        "NodeName": config.node_name,
        "PidFile": config.pid_file,
        "PrimaryDatacenter": config.datacenter,
        "RPCProtocol": config.protocol,
        "ReconnectTimeoutLAN": format_duration(config.reconnect_timeout),
        "ReconnectTimeoutWAN": format_duration(config.wan_reap_timeout),
        "RejoinAfterLeave": config.rejoin_after_leave,
        "RetryJoinIntervalLAN": format_duration(config.retry_interval),
        "RetryJoinIntervalWAN": format_duration(config.retry_interval_wan),
        "RetryJoinLAN": list(map(shown_seed, config.retry_join)),
        "RetryJoinMaxAttemptsLAN": config.retry_max,
        "RetryJoinMaxAttemptsWAN": config.retry_max_wan,
        "RetryJoinWAN": list(map(shown_seed, config.retry_join_wan)),
        "Revision": REVISION,
        "SegmentName": "",
        "SerfAdvertiseAddrLAN": _listener(member.addr, member.port),
        "SerfPortLAN": member.port,
        "SerfPortWAN": agent.wan_port,
        "ServerMode": config.server,
        "ServerPort": config.ports.server,
        "SkipLeaveOnInt": config.skip_leave_on_interrupt,
        "StartJoinAddrsLAN": list(map(shown_seed, config.start_join)),
        "StartJoinAddrsWAN": list(map(shown_seed, config.start_join_wan)),
        "Telemetry": _telemetry(config.telemetry),
        "VerifyIncoming": config.tls.verify_incoming,
        "VerifyIncomingHTTPS": config.https.verify_incoming,
        "VerifyOutgoing": config.tls.verify_outgoing,
        "VerifyServerHostname": config.tls.verify_server_hostname,
        "Version": API_LEVEL,
    }
    for pool, tuning in pools.items():
        shown |= _tuning(f"Gossip{pool}", tuning)
    return dict(sorted(shown.items()))


def _listener(bind: str, port: int) -> str:
    return bind if bind.startswith(UNIX) else f"tcp://{join_host_port(bind, port)}"


def _telemetry(settings: TelemetrySettings) -> dict[str, Any]:
    """The retention is fixed, because Netdata skips the metrics if it is zero."""
    return {
        "AllowedPrefixes": settings.prefixes("+"),
        "BlockedPrefixes": settings.prefixes("-"),
        "DisableHostname": True,
        "FilterDefault": settings.filter_default,
        "MetricsPrefix": settings.metrics_prefix,
        "PrometheusOpts": {"Expiration": "60s", "Name": settings.metrics_prefix},
        "PrometheusRetentionTime": "60s",
    }


def _tuning(pool: str, tuning: GossipTuning) -> dict[str, Any]:
    return {
        f"{pool}GossipInterval": format_duration(tuning.gossip_interval),
        f"{pool}GossipNodes": tuning.gossip_nodes,
        f"{pool}ProbeInterval": format_duration(tuning.probe_interval),
        f"{pool}ProbeTimeout": format_duration(tuning.probe_timeout),
        f"{pool}RetransmitMult": tuning.retransmit_mult,
        f"{pool}SuspicionMult": tuning.suspicion_mult,
    }
