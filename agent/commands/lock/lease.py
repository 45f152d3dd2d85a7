"""The session behind a lock, renewed in the background."""

import json
import threading
from typing import Any
lazy from collections.abc import Mapping

from agent.commands.support.client import ApiError, segment
from agent.durations import format_duration
from agent.process.watchdog import now
lazy from agent.commands.support.client import Client

__all__ = ["REQUEST_TIMEOUT", "Lease"]

REQUEST_TIMEOUT = 10.0


class Lease:
    """Creates a session and renews it until `destroy`. Failed requests raise `ApiError`.

    `ttl` is in seconds. `expires_at` is the earliest possible expiry, on the clock of `now`.
    """

    def __init__(
        self, client: Client, query: Mapping[str, object], name: str, ttl: float, behavior: str
    ) -> None:
        self._client = client
        self._query = query
        self._destroyed = threading.Event()
        self.ttl = ttl
        self.expires_at = now() + ttl
        body = {"Name": name, "TTL": format_duration(ttl), "Behavior": behavior}
        created = self._put("create", json.dumps(body).encode())
        if not isinstance(created, dict) or "ID" not in created:
            raise ApiError(f"the answer of {client.address} has no session ID")
        self.id = str(created["ID"])
        threading.Thread(target=self._keep_alive, daemon=True).start()

    def renew(self, timeout: float = REQUEST_TIMEOUT) -> None:
        """Renew the session. The TTL counts from the request, as the response may be delayed."""
        sent_at = now()
        self._put(f"renew/{segment(self.id)}", timeout=timeout)
        self.expires_at = sent_at + self.ttl

    def destroy(self) -> None:
        """Stop renewing and destroy the session."""
        self._destroyed.set()
        self._put(f"destroy/{segment(self.id)}")

    def _keep_alive(self) -> None:
        pause = interval = self.ttl / 4
        while not self._destroyed.wait(pause):
            try:
                self.renew(timeout=interval)
                pause = interval
            except ApiError:
                pause = interval / 4

    def _put(self, path: str, body: bytes = b"", timeout: float = REQUEST_TIMEOUT) -> Any:
        return self._client.request(
            "PUT", f"/v1/session/{path}", self._query, body=body, timeout=timeout
        ).json()
