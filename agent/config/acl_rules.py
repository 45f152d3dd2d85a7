"""Validation of the ACL settings."""

import re
lazy from collections.abc import Iterator

lazy from agent.config.derived import UncheckedConfig

__all__ = ["LOCAL_TRUST", "ROOT_IDS", "acl_problems", "acl_warnings"]

ROOT_IDS = frozenset({"allow", "deny", "manage"})
"""IDs that Consul reserves; no token may have one."""
LOCAL_TRUST = (
    "http_tokens do not restrict users of this machine, or the clients of a proxy or tunnel on it:"
    " set http_config.trust_local to false, or to true if that is intended"
)
_CHOICES = {
    "acl_default_policy": ("allow", "deny"),
    "acl_down_policy": ("extend-cache", "async-cache", "allow", "deny"),
}


def acl_problems(config: UncheckedConfig) -> Iterator[tuple[str, str]]:
    """Yield the key and the reason for each setting that cannot be used."""
    yield from (("http_tokens", problem) for problem in _http_token_problems(config))
    if config.http_tokens is None and not config.http_config.trusts_local_tcp:
        yield "http_config.trust_local", "false needs http_tokens, which may be an empty list"
    if not config.acl_datacenter:
        return
    if not re.fullmatch(r"[a-z0-9_-]+", config.acl_datacenter):
        yield "acl_datacenter", f'"{config.acl_datacenter}" is not the name of a datacenter'
    for key, choices in _CHOICES.items():
        if (value := getattr(config, key)) and value not in choices:
            yield key, f'"{value}" is not one of {", ".join(choices)}'
    if config.acl_ttl < 0:
        yield "acl_ttl", "is below 0s"
    if config.acl_master_token in {*ROOT_IDS, "anonymous"}:
        yield "acl_master_token", "is a reserved word: use a random text, such as a UUID"
    if config.rpc_addr:
        yield "rpc_addr", "Serf's RPC has no tokens and would bypass the ACLs: leave it out"


def _http_token_problems(config: UncheckedConfig) -> Iterator[str]:
    tokens = config.http_tokens
    if tokens is None:
        return
    if config.acl_datacenter:
        yield (
            "excludes acl_datacenter, because these tokens would bypass the ACLs that the servers"
            " keep: use `gossip acl create` instead"
        )
    if len({token.name for token in tokens}) < len(tokens):
        yield "two tokens have the same name"
    if any(config.secrets.count(token.secret) > 1 for token in tokens):
        # Other secrets, such as acl_token, are sent to other agents.
        yield "a token shares its secret with another token or setting: give it its own"


def acl_warnings(config: UncheckedConfig) -> Iterator[str]:
    """Yield a warning for each setting that protects or permits less than it seems to."""
    if config.http_tokens is not None and config.http_config.allow_write_http_from:
        yield "allow_write_http_from has no effect: with http_tokens, other machines need a token"
    if config.http_tokens is not None and config.http_config.trust_local is None:
        yield LOCAL_TRUST
    for token in config.http_tokens or ():
        if " " in token.secret:
            yield f'the secret of the token "{token.name}" has spaces: is it an error message?'
    is_rpc_open = isinstance(config.rpc_bind, tuple) and not config.rpc_auth
    if is_rpc_open and not config.http_config.trusts_local_tcp:
        yield "trust_local does not cover rpc_addr: without rpc_auth, local users can fire events"
    if not config.acl_datacenter:
        if config.acl_default_policy == "deny" or config.acl_master_token:
            yield "ACLs are off, so their settings have no effect: acl_datacenter turns them on"
        return
    if not config.keeps_tokens and not config.tls.verify_server_hostname:
        yield (
            "ACLs are on, but requests with a token will be "
            "refused here: checking a token at a server"
            " needs verify_server_hostname and ca_file (`gossip tls` makes certificates)"
        )
    if config.keeps_tokens and not config.acl_default_policy:
        yield (
            "acl_default_policy is not set, so requests without "
            'a token may write: set it to "deny" or "allow"'
        )
