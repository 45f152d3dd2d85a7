"""Certificates for tests, made when they run."""

import datetime as dt
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch
lazy from pathlib import Path

from agent.config.blocks import TlsSettings
from agent.tls.certificates import Authority, make_authority, make_certificate, save_new

__all__ = ["PROVED", "Certificates"]

PROVED: dict[str, Any] = {"verify_server_hostname": True}
"""Settings of an agent that sends tokens."""


class Certificates:
    """A folder with two CAs, ``ca`` and ``other``, and the certificates that they sign."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        for name in ("ca", "other"):
            save_new(make_authority(400), self.path(name), self.path(f"{name}-key"))

    def path(self, name: str) -> Path:
        return self.folder / f"{name}.pem"

    def make(
        self, name: str, *, ca: str = "ca", days: int = 365, ago: int = 0, **names: Any
    ) -> str:
        """Create a certificate and its key, and return the stem of their file names.

        Args:
            name: the certificate's DNS name.
            ca: the signing CA.
            days: the validity period.
            ago: the certificate's age in days.
            names: further `dns_names` and `ip_addresses`.
        """
        authority = Authority(self.path(ca), self.path(f"{ca}-key"))
        clock = SimpleNamespace(now=lambda zone: dt.datetime.now(zone) - dt.timedelta(days=ago))
        past = SimpleNamespace(datetime=clock, timedelta=dt.timedelta, UTC=dt.UTC)
        with patch("agent.tls.certificates.dt", past):
            pair = make_certificate(authority, name, days, **names)
        save_new(pair, self.path(name), self.path(f"{name}-key"))
        return name

    def settings(self, certificate: str = "", *, ca: str = "ca", **settings: Any) -> TlsSettings:
        """Return agent settings for this certificate, creating it if necessary."""
        files = {}
        if certificate:
            if not self.path(certificate).exists():
                self.make(certificate)
            files = {
                "cert_file": str(self.path(certificate)),
                "key_file": str(self.path(f"{certificate}-key")),
            }
        return TlsSettings(ca_file=str(self.path(ca)), **files, **settings)

    def server(self, datacenter: str = "dc1", **settings: Any) -> TlsSettings:
        """Return the settings of a server with a valid server certificate."""
        return self.settings(f"server.{datacenter}.consul", **settings)
