"""The catalog entry of this agent's node, as Consul 1.8 builds it."""

from agent.model.entries import NodeEntry
lazy from agent.config.schema import AgentConfig

__all__ = ["node_entry"]


def node_entry(config: AgentConfig, node_id: str, lan: str, wan: str) -> NodeEntry:
    """Build the entry from the pools' advertised addresses. `wan` is empty without a WAN pool."""
    addresses: dict[str, str] = {}
    for name, address in (("lan", lan), ("wan", wan or config.advertise_addr_wan or lan)):
        family = "ipv6" if ":" in address else "ipv4"
        addresses |= {name: address, f"{name}_{family}": address}
    return NodeEntry(
        node=config.node_name,
        address=lan,
        id=node_id,
        tagged_addresses=addresses,
        meta={"consul-network-segment": "", **config.node_meta},
    )
