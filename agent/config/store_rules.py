"""Validation of the ``store`` settings."""

lazy from collections.abc import Iterator

from gossip.errors import ConfigError
lazy from agent.config.derived import UncheckedConfig
lazy from agent.config.etcd import EtcdSettings, parse_members

__all__ = ["STORE_FILES", "etcd_settings", "store_problems"]

STORE_FILES = ("store_ca_file", "store_cert_file", "store_key_file")
"""The settings for TLS to etcd."""


def etcd_settings(config: UncheckedConfig) -> EtcdSettings:
    """Return the settings for the etcd engine."""
    return EtcdSettings(
        config.store,
        config.datacenter,
        config.store_user,
        config.store_password,
        config.store_ca_file,
        config.store_cert_file,
        config.store_key_file,
    )


def store_problems(config: UncheckedConfig) -> Iterator[tuple[str, str]]:
    """Yield the key and the reason for each setting that cannot be used."""
    if not config.store.lower().startswith("etcds://"):
        yield from (
            (key, "needs a store URL with etcds://") for key in STORE_FILES if getattr(config, key)
        )
    for key, needed in (
        ("store", "server"),
        ("store_user", "store"),
        ("store_user", "store_password"),
        ("store_password", "store_user"),
        ("store_key_file", "store_cert_file"),
    ):
        if getattr(config, key) and not getattr(config, needed):
            yield key, f"needs {needed}"
    if not config.store:
        return
    try:
        parse_members(config.store)
    except ConfigError as error:
        yield "store", str(error)
    if config.bootstrap:
        yield (
            "store",
            "excludes bootstrap and bootstrap_expect 1: servers on etcd elect their leader",
        )
    if config.ports.server < 0:
        yield "store", "needs a server port, through which other agents reach this server"
