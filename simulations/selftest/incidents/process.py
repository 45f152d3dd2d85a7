"""One run of an agent, put together as the daemon does it, but without listeners and signals."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from agent.agent import Agent
from agent.config.node_id import ensure_node_id
from agent.daemon.reload import Reloader
from agent.daemon.watches import OptionalWatches
from agent.http.app import HttpServer
from agent.http.endpoint import Call
from agent.http.forward_listener import ForwardListener
from agent.http.guard import Caller
from agent.local.maintenance import maintain_node
from agent.monitoring.monitor import Monitor

if TYPE_CHECKING:
    from collections.abc import Mapping

    from agent.config.schema import AgentConfig

__all__ = ["AgentProcess"]


class AgentProcess:
    """An agent with its monitor, routes and watches. `tuning` overrides settings of its pool.

    With `full_server`, a server takes forwarded requests, and leaves at SIGTERM only if it is
    configured to. Otherwise it has no server port, and always leaves.
    """

    def __init__(
        self, config: AgentConfig, tuning: Mapping[str, Any], *, full_server: bool = False
    ) -> None:
        node_id = ensure_node_id(config)
        self.agent = Agent(
            config,
            node_id,
            pool=config.gossip_config(node_id, **tuning),
            outcome_of=lambda event: self._watches.outcome_of(event),  # noqa: PLW0108 - made below
        )
        self.monitor = Monitor(self.agent)
        self.is_listening = False
        self._http = HttpServer(self.monitor)
        self._forward = ForwardListener(self.monitor) if full_server and config.server else None
        self._watches: OptionalWatches = OptionalWatches(self.monitor, self._http.ask)

    async def start(self) -> None:
        """Load the data directory, and begin to join."""
        await self.agent.start()
        await self.monitor.start()
        await self._watches.open()
        if self._forward:
            await self._forward.start()
        self.is_listening = True
        self._watches.follow()
        await self.agent.join_configured()

    async def request(self, method: str, target: str, body: bytes) -> tuple[int, bytes]:
        """Return the status and the body of the response to a client on this machine."""

        async def read_body(_limit: int) -> bytes:
            return body

        call = Call(self.agent, method, target, {}, read_body)
        answer = await self._http.dispatcher.dispatch(call, Caller(None, None, {}))
        return answer.status, answer.body

    async def reload(self, config: AgentConfig) -> None:
        """Do what SIGHUP does."""
        await Reloader(self.agent, lambda: config, self._watches.follow).reload()

    async def maintain(self, seconds: float) -> None:
        """Do what ``gossip maint -enable -for`` does."""
        await maintain_node(self.agent.local, enable=True, reason="", token="")
        await self.agent.absence.hold(seconds)

    async def leave(self) -> None:
        """Do what SIGTERM does before `close`."""
        if self.agent.config.expect_back:
            await self.agent.absence.promise_return(self.agent.config.expect_back)
        if not self._forward or self.agent.config.leave_on_terminate:
            await self.agent.leave()

    async def close(self) -> None:
        """Stop, after the time that a running handler gets."""
        await self._watches.close()
        self.is_listening = False
        if self._forward:
            await self._forward.close()
        await self.monitor.close()
        await self.agent.stop()
