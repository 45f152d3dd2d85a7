"""``gossip event`` and ``gossip receipts`` in virtual time, with their real flags, routes and rollout."""

import asyncio
import json
import re
from typing import Any
from urllib.parse import urlencode
from uuid import uuid4

from agent.commands.event import COMMAND, query_of
from agent.commands.rollout.effects import LineKind, Request
from agent.commands.rollout.machine import Phase, RolloutMachine
from agent.commands.support.base import CommandError
from agent.commands.support.client import ApiError
from agent.commands.support.receipts import judge
from agent.flags import parse_flags
from gossip.consul_events import id_of
from tests.agent.deployments.history import EVENT, Command, Deployment
from tests.agent.deployments.retention import Change
lazy from agent.flags import ParsedFlags
lazy from tests.agent.deployments.history import Flags, History
lazy from tests.agent.deployments.retention import Retention
lazy from tests.agent.incidents.fleet import Fleet

__all__ = ["Commands", "flag_for"]

WAIT = 15
"""Seconds of ``-wait``: enough for a handler, a short ``-healthy`` and two slow checks."""
LATENCY = 0.002
"""Seconds from a command to its agent."""


def flag_for(selector: str) -> list[str]:
    """Return the flag, if any, that has the effect of a selector."""
    if selector.startswith("^"):
        return [f"-node={selector}"]
    if re.fullmatch(r"m\d+", selector):
        return [f"-member={selector}"]
    return [f"-where=app={selector}"] if selector else []


def _selection(selector: str) -> dict[str, object]:
    return query_of(parse_flags(COMMAND.flags, flag_for(selector)))


def _command_line(command: Command) -> ParsedFlags:
    flags = command.flags
    optional = {
        "-handled": not flags.batch,
        "-retain": flags.retain,
        "-retry-failed": command.retries_failed,
        f"-batch={flags.batch}": flags.batch,
        f"-healthy={flags.healthy}s": flags.healthy,
        f"-max-failures={flags.max_failures}": flags.max_failures,
    }
    wait = max(WAIT, 2 * command.deployment.flags.healthy)
    words = [f"-id={command.deployment.id}", f"-wait={wait}s", *flag_for(flags.to)]
    words += (word for word, is_given in optional.items() if is_given)
    return parse_flags(COMMAND.flags, [*words, EVENT, flags.version])


class Commands:
    """Runs the commands of all people, and records what they asked for and were told."""

    def __init__(self, fleet: Fleet, history: History, retention: Retention) -> None:
        self._fleet = fleet
        self._history = history
        self._retention = retention
        self._tasks: list[asyncio.Task[None]] = []

    @property
    def are_running(self) -> bool:
        """Whether some command has not ended."""
        return not all(task.done() for task in self._tasks)

    async def deploy(self, flags: Flags, agent: str) -> None:
        """Start a command with a new ID. Of a single event, wait until it is fired or refused."""
        event = Deployment(str(uuid4()), flags, agent, self._fleet.now)
        self._history.deployments.append(event)
        task = self.start(event, flags, agent)
        while not (flags.batch or event.ltime or task.done()):
            await asyncio.sleep(5 * LATENCY)
            event.ltime = self.logged_time(event)

    def start(self, event: Deployment, flags: Flags, agent: str, **kind: Any) -> asyncio.Task[None]:
        """Start a command with the ID of a deployment. `kind` has further fields of `Command`."""
        command = Command(event, flags, agent, self._fleet.now, **kind)
        self._history.commands.append(command)
        self._tasks.append(asyncio.create_task(self._run(command)))
        return self._tasks[-1]

    async def kill(self) -> None:
        """End the running commands, and raise the exception of any that has crashed."""
        for task in self._tasks:
            task.cancel()
        for result in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    def logged_time(self, event: Deployment) -> int:
        """Return the Lamport time of a single event in its agent's log, or 0. No response has it."""
        if event.agent not in self._fleet.running:
            return 0
        logged = self._fleet.monitor(event.agent).agent.cluster.feed.events()
        return next((one.ltime for one in logged if id_of(one) == event.id.encode()), 0)

    async def forget(self, agent: str, selector: str) -> bool:
        """Forget the retained event of a selector. Return whether there was one."""
        request = Request("DELETE", f"/v1/event/retained/{EVENT}", _selection(selector))
        answer = await self._send(agent, request)
        if isinstance(answer, ApiError):
            return False
        event = next(one for one in self._history.deployments if one.id == answer["ID"])
        change = Change(event, agent, forgets=True, is_certain="Warning" not in answer)
        self._retention.changes.append(change)
        return True

    async def retained(self, agent: str) -> list[str]:
        """Return the IDs of the retained events that an agent lists."""
        answer = await self._send(agent, Request("GET", "/v1/event/retained", {}))
        return [one["ID"] for one in answer["Events"]]

    async def receipts(self, agent: str, selector: str, expect: str = "") -> Any:
        """Return the response that ``gossip receipts`` prints."""
        query = _selection(selector) | ({"expect": expect} if expect else {})
        request = Request("GET", f"/v1/event/receipts/{EVENT}", query)
        return await self._send(agent, request)

    async def _run(self, command: Command) -> None:
        has_steps = command.flags.batch or command.retries_failed
        try:
            command.status = await (self._roll_out if has_steps else self._fire)(command)
        except (ApiError, CommandError) as error:
            self._note(command, str(error))
            command.status = 1
        finally:
            command.ended_at = self._fleet.now
        self._note(command, f"exit status {command.status}")

    async def _fire(self, command: Command) -> int:
        flags = command.flags
        query = query_of(_command_line(command))
        request = Request("PUT", f"/v1/event/fire/{EVENT}", query, flags.version.encode())
        answer = await self._send_retaining(command, request, self._offer(command))
        if isinstance(answer, ApiError):
            raise answer
        lines, is_good = judge(answer, receipts=True)
        for line in lines:
            self._note(command, line)
        return 0 if is_good and (answer.get("Retained") or not flags.retain) else 2

    async def _roll_out(self, command: Command) -> int:
        fleet = self._fleet
        flags = _command_line(command)
        payload = command.flags.version.encode()
        rollout = RolloutMachine(flags, query_of(flags), EVENT, payload, new_id="", now=fleet.now)
        change = self._offer(command)
        while rollout.phase is not Phase.ENDED:
            if (timeout := rollout.next_timeout()) is not None:
                await asyncio.sleep(timeout - fleet.now)
                rollout.handle_timeout(fleet.now)
            else:
                steps = (self._take_step(command, one, change) for one in rollout.take_requests())
                rollout.receive_answers(await asyncio.gather(*steps), fleet.now)
            for kind, text in rollout.take_lines():
                if kind is not LineKind.PROGRESS:
                    self._note(command, text)
        document = rollout.document or {}
        command.warnings = document.get("Warnings", [])
        if advice := re.search(r"-max-failures=(\d+)", document.get("Resume") or ""):
            command.advised_limit = int(advice[1])
        is_asked = command.flags.batch and command.deployment.flags.retain
        if rollout.status == 0 and is_asked and not command.is_retained:
            change.is_certain = True  # success is a promise to retain
        return rollout.status

    async def _take_step(self, command: Command, request: Request, change: Change) -> Any:
        """Send a request of a rollout, and record how far the rollout has come."""
        rollout = command.deployment
        body = json.loads(request.body or "{}")
        step = body.get("Step")
        if step not in {"send", "finish"}:
            return await self._send(command.agent, request)
        if step == "finish":
            command.finished_at = min(command.finished_at, self._fleet.now)
        elif not body["Absent"]:
            command.sent_at = dict.fromkeys(body["Members"], self._fleet.now) | command.sent_at
        rollout.ltime = body["Age"]
        rollout.addressed.update(body.get("Members", ()))
        rollout.is_finished |= step == "finish"
        rollout.is_in_doubt = True  # this stays if the command is killed meanwhile
        answer = await self._send_retaining(command, request, change)
        rollout.is_in_doubt = isinstance(answer, ApiError)
        return answer

    def _offer(self, command: Command) -> Change:
        """Allow the pool to retain a deployment if a person has asked for that, or rolls back."""
        event = command.deployment
        change = Change(event, command.agent)
        event.may_be_retained |= event.flags.retain or self._retention.may_be_rollback(event)
        if event.may_be_retained:
            self._retention.changes.append(change)
        return change

    async def _send_retaining(self, command: Command, request: Request, change: Change) -> Any:
        """Send a request, and hold the pool to a response that says that it has retained."""
        answer = await self._send(command.agent, request)
        if not isinstance(answer, ApiError) and answer.get("Retained"):
            command.is_retained = True
            change.is_certain = "Warning" not in answer
        return answer

    async def _send(self, agent: str, request: Request) -> Any:
        """Return the JSON data of the response, or an `ApiError`."""
        await asyncio.sleep(LATENCY)
        target = f"{request.path}?{urlencode(request.query, doseq=True)}"
        status, body = await self._fleet.request(agent, request.method, target, request.body or b"")
        return json.loads(body) if status == 200 else ApiError(body.decode(), status=status)

    def _note(self, command: Command, text: str) -> None:
        command.lines.append(text)
        self._fleet.note(f"  {command.deployment}> {text}")
