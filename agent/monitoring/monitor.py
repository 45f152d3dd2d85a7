"""The monitor: the state that the readers of one agent share."""

import logging
from functools import cached_property, partial
lazy from collections.abc import Callable, Mapping

from agent.monitoring.incidents.tracker import Tracker
from agent.monitoring.links import Links
from agent.monitoring.lost_deployments import LostDeployments
from agent.monitoring.metrics.measurements import Measurements
from agent.monitoring.server_maintenance import ServerMaintenance
from gossip.system.stops import run_steps
from gossip.system.tasks import Tasks
lazy from agent.agent import Agent
lazy from agent.monitoring.feed import Feed
lazy from agent.monitoring.incidents.incident import Incident
lazy from agent.monitoring.inquiries import Inquiries
lazy from agent.monitoring.member_texts import MemberTexts
lazy from agent.monitoring.metrics.reporter import Reporter
lazy from agent.monitoring.notifications.notifier import Notifier
lazy from agent.monitoring.survey import Survey
lazy from agent.pools.pool import Pool
lazy from agent.tls.contexts import expiry_remarks
lazy from agent.tls.etcd import EtcdCertificates
lazy from agent.watches.consumers.consumer import Consumer
lazy from agent.watches.watcher import Watches
lazy from gossip.handlers.holdup import Holdup
lazy from gossip.swim.evidence import Change

__all__ = ["Monitor"]

log = logging.getLogger(__name__)


class Monitor:
    """Observes an agent and the parts that run beside it. Its listeners share one monitor.

    Attributes:
        reporter: renders the metrics; None until the first scrape.
        incidents: the history. It is empty until its `start` is called.
        links: the probes of the other datacenters. Only a server in the WAN pool makes any.
        member_texts: the JSON of members, by the pool's name and whether it is indented.
        connections: the counters of each listener, by its name.
        http_port: updated by the HTTP server if the system chose the port.
        https_addresses: where HTTPS is served; filled in by the HTTP server.
        https_warnings: why HTTPS is not served at some or all of its addresses.
        dns_addresses: where DNS is served; filled in by the DNS server.
        watches: the configured watches; None until there is one, or a consumer.
        need_watches: creates `watches` for a first consumer, unless the agent stops.
        lost: the deployments that have lost to earlier ones at those watches.
    """

    def __init__(self, agent: Agent) -> None:
        self.agent = agent
        self._tasks = Tasks(log)
        self.metrics = Measurements(self._tasks, lambda: self.watches)
        self.reporter: Reporter | None = None
        self.links = Links(agent.forwarder, self._tasks)
        self.incidents = Tracker(agent, self._tasks, self.links)
        self.member_texts: dict[tuple[str, bool], MemberTexts] = {}
        self.connections: dict[str, Callable[[], Mapping[str, int]]] = {}
        self.http_port = agent.config.ports.http
        self.https_addresses: list[tuple[str, int]] = []
        self.https_warnings: list[str] = []
        self.dns_addresses: list[tuple[str, int]] = []
        self.watches: Watches | None = None
        self.need_watches: Callable[[], None] = lambda: None
        self.lost = LostDeployments(agent.cluster, self._tasks)
        self._notifier: Notifier | None = None
        self._server_maintenance = ServerMaintenance(agent)

    def https_problems(self) -> list[str]:
        """Return why clients cannot use HTTPS now."""
        certificate = self.agent.https.current if self.agent.https else None
        if certificate is not None and certificate.flaw:
            return [*self.https_warnings, f"the certificate for HTTPS {certificate.flaw}"]
        return self.https_warnings

    def expiry_warnings(self) -> list[str]:
        """Name the certificates that expire soon or have expired, unless `https_problems` does."""
        ends = dict(self.agent.tls.ends) if self.agent.tls else {}
        https = self.agent.https.current if self.agent.https else None
        if https is not None and not https.has_expired:
            ends |= https.ends
        if self._etcd_certificates is not None:
            ends |= self._etcd_certificates.current.ends
        if not ends:
            return []
        return expiry_remarks(ends)

    @property
    def _etcd_certificates(self) -> EtcdCertificates | None:
        return self.agent.shared.engine.client.certificates if self.agent.shared else None

    @property
    def https_port(self) -> int:
        """The port at which HTTPS is served, or -1."""
        return self.https_addresses[0][1] if self.https_addresses else -1

    @property
    def dns_port(self) -> int:
        """The port at which DNS is served, or -1."""
        return self.dns_addresses[0][1] if self.dns_addresses else -1

    def holdups(self) -> list[Holdup]:
        """Return the handlers that have held up their events for too long, the worst first."""
        return [one for one in self.watches.holdups() if one.is_reported] if self.watches else []

    def overdue_consumers(self) -> list[Consumer]:
        """See `Consumers.overdue`."""
        return self.watches.consumers.overdue() if self.watches and self.watches.consumers else []

    def failed_deployments(self) -> list[str]:
        """See `Watches.failed_deployments`."""
        return self.watches.failed_deployments() if self.watches else []

    def lost_deployments(self) -> list[tuple[str, str]]:
        """See `LostDeployments.current`."""
        return list(self.lost.current())

    def open_incidents(self) -> list[Incident]:
        """Return the incidents that are open now, oldest first."""
        if not self.incidents.current():
            return []
        self.incidents.refresh()  # one may just have ended
        return self.incidents.current()

    def evidence_of(self, pool: Pool, name: str) -> Change | None:
        """See `Tracker.evidence_of`."""
        return self.incidents.evidence_of(pool, name)

    def history_version(self) -> int:
        """See `Ledger.version`."""
        return self.incidents.ledger.version

    def maintenance_reasons(self) -> Mapping[str, str]:
        """See `ServerMaintenance.reasons`."""
        return self._server_maintenance.reasons

    def watch_stats(self) -> dict[str, int]:
        """Return the counts of the watches, which are zero if there have been none."""
        names = "watching", "handling", "errors", "handled", "handlers_failed"
        return self.watches.stats() if self.watches else dict.fromkeys(names, 0)

    async def start(self) -> None:
        """Begin the history, the notifications and the probes of the agent, which has started."""
        await self.follow_receivers()  # first, to hear of incidents that ended while it was down
        await self.incidents.start()
        await self.follow_receivers()  # for those that are still open
        self._tasks.keep("the maintenance of servers", self._server_maintenance.watch)
        if self.agent.wan is not None:
            self._tasks.keep("the probes of datacenters", partial(self.links.watch, self.agent.wan))
        if self._etcd_certificates is not None:
            self._tasks.keep("the certificates for etcd", self._etcd_certificates.watch)

    async def follow_receivers(self) -> None:
        """Notify the configured receivers. Call it after a reload."""
        if self._notifier is None and self.agent.config.notify:
            self._notifier = Notifier(self.agent, self.incidents, self.metrics.notifications)
        if self._notifier is not None:
            await self._notifier.follow()

    @cached_property
    def survey(self) -> Survey:
        """The reports for the overview."""
        return Survey(
            self.agent,
            self._tasks,
            self.links,
            lambda: self._notifier.problems() if self._notifier else {},
        )

    @cached_property
    def inquiries(self) -> Inquiries:
        """The questions to single members for their explanations."""
        return Inquiries(self._tasks)

    @cached_property
    def feeds(self) -> dict[str, Feed]:
        """What the streams of a pool share, by the pool's name."""
        return {pool.name: Feed(self.agent, pool, self, self._tasks) for pool in self.agent.pools}

    async def close(self) -> None:
        """Stop the background work, and store the history. Idempotent."""
        await run_steps(
            # The next start must report no incident that has ended by now.
            self.incidents.refresh if self._notifier else None,
            self._notifier.close if self._notifier else None,
            self._tasks.cancel,
            self.incidents.close,
        )
