"""Runs a check that needs a program or a connection. Agents without checks never load this."""

lazy from collections import Counter
lazy from collections.abc import Awaitable

from agent.check_runners.grpc_check import GrpcClient, needs_extra
from agent.check_runners.http_check import ask
from agent.check_runners.script import run_script
from agent.check_runners.tcp import connect
from agent.net.dial import ClientTls, Dialer
from agent.process.programs import Leftovers
lazy from agent.check_runners.periodic import Result
lazy from agent.model.definitions import CheckDefinition
lazy from agent.net.names import Names

__all__ = ["Probes"]


class Probes:
    """Runs script, TCP, gRPC and HTTP checks. Script timeouts are counted in `stats`."""

    def __init__(self, names: Names, stats: Counter[str]) -> None:
        self._stats = stats
        self._leftovers = Leftovers()
        self._dialer = Dialer(names)
        self._grpc = GrpcClient(self._dialer)

    def obstacle(self, check: CheckDefinition) -> str:
        """Return why this installation cannot run a check, or ""."""
        return needs_extra() if check.kind == "grpc" and not self._grpc.is_installed else ""

    def run(self, check: CheckDefinition, within: float) -> Awaitable[Result]:
        """Run a check once, with a timeout in seconds."""
        if check.kind == "script":
            return run_script(check.args, within, self._stats, self._leftovers)
        if check.kind == "tcp":
            tls = ClientTls(verify=not check.skip_verify, name=check.tls_server_name)
            return connect(check.tcp, within, self._dialer, tls if check.tcp_tls else None)
        if check.kind == "grpc":
            return self._grpc.ask(check, within)
        return ask(check, within, self._dialer)
