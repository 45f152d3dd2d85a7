"""The services and checks of the node as plain values, from the agent or from the catalog."""

from dataclasses import dataclass
from typing import NamedTuple

from tests.agent.local.between_writes.story import NODE


class SeenService(NamedTuple):
    name: str
    port: int


class SeenCheck(NamedTuple):
    owner: str
    status: str
    notes: int
    output: str


@dataclass(frozen=True)
class View:
    """Services and checks by their IDs."""

    services: dict[str, SeenService]
    checks: dict[str, SeenCheck]

    def failing_checks(self, instance):
        """Return the checks that keep an instance out of ``?passing``, by their IDs."""
        return {
            check_id: check
            for check_id, check in self.checks.items()
            if check.owner in {NODE, instance} and check.status != "passing"
        }

    def entries(self, instance):
        """Return an instance and its own checks."""
        checks = {key: check for key, check in self.checks.items() if check.owner == instance}
        return self.services.get(instance), checks

    def passes(self, instance):
        return instance in self.services and not self.failing_checks(instance)

    def instances(self, name):
        return {key for key, service in self.services.items() if service.name == name}

    def passing(self, name):
        """Return the IDs in ``/v1/health/service/NAME?passing``."""
        return {instance for instance in self.instances(name) if self.passes(instance)}
