"""Who registered a check, so that its requests get no more rights than that client had.

A check that calls its own agent connects from this machine, where no token is needed. The requests
of every check therefore carry `HEADER`. It needs no signature, because it can only take rights
away: `agent.http.admission` accepts its token only where a request without it may do everything.
``Via`` would do the same, but applications and proxies act on that header too.

The header has the client's address and the token's name. A check that a token registered has that
token's current rules, and only the open paths once the token is removed or gets another secret. A
check from another machine counts as that machine. One from a file or a trusted local client is a
local client, even after a redirect. No check inherits an ACL token: it gets ``acl_token``.

For such a local check, and for the HTTP handler of a watch, both fields are empty. The header then
only closes the gossip keys; see `agent.acl.key_access`.

A trusted local client can use the header to act under a token's name. Other agents on the machine
apply it too, but ignore the name unless they have ``http_tokens``. Port 8300 refuses it. A check
that sends it with a body loses its own ``Connection`` header.
"""

from typing import NamedTuple
from urllib.parse import parse_qsl, urlencode
lazy from collections.abc import Container

__all__ = ["HEADER", "Registrant"]

HEADER = "X-Gossip-Check"
REVOKED = "(revoked)"
"""No token can have this name."""
MAX_TEXT = 256
"""Characters of a text to read. The longest that an agent writes has fewer."""


class Registrant(NamedTuple):
    """A client that lacks some of the rights of a trusted local one.

    Attributes:
        address: its IP address; empty if it counted as local.
        token: the name of its one of ``http_tokens``, if it had one.
        secret_digest: tells whether that token still has the same secret. It is never sent.
    """

    address: str = ""
    token: str = ""
    secret_digest: str = ""

    @property
    def text(self) -> str:
        """The form in `HEADER` and in a check's file."""
        return urlencode({"from": self.address, "token": self.token}, safe=":@")

    def at_present(self, digests: Container[str]) -> Registrant:
        """Return this registrant, with its token renamed to `REVOKED` if that secret is no longer valid.

        `digests` are those of the secrets now in force. A registrant without a token is returned
        unchanged. Without this step, a check that was registered with a leaked secret would keep
        the token's rights after the secret was replaced.
        """
        if self.token and self.secret_digest not in digests:
            return self._replace(token=REVOKED)
        return self

    @classmethod
    def parse(cls, text: str, secret_digest: str = "") -> Registrant | None:
        """Decode a registrant from the value of `HEADER`, or from a check's file.

        Return None if the text has neither an address nor a token's name, and so restricts no
        rights. Unknown keys, and anything after `MAX_TEXT` characters, are ignored.

        Args:
            text: a query string as the property `text` writes it, such as ``from=10.0.0.5&token=ci``.
            secret_digest: copied into the result. Only a check's file has it; the header never does.
        """
        if not text:
            return None
        fields = dict(parse_qsl(text[:MAX_TEXT]))
        found = cls(fields.get("from", ""), fields.get("token", ""), secret_digest)
        return found if found.address or found.token else None
