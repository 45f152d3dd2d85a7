"""Replay a transcript against an agent and say where its answers differ.

    replay.py http://127.0.0.1:8500 transcripts/kv.json
    replay.py http://127.0.0.1:8500 transcripts/kv.json --scenario cas --show 50

The last line is `N passed, N failed`; the exit status is 0 when nothing failed, 1 when something did, and
2 when there was nothing to replay. Start a fresh agent for each file.

A transcript is a JSON list of steps. Steps with the same `scenario` belong together, in order; scenarios are
independent of each other.

    method path headers body    what is sent; a body that is no string is sent as JSON
    status                      of the answer
    response_headers            those that matter; others are ignored
    response_body               text, or JSON where the answer is JSON; "" is an empty body
    response_text               instead of response_body: the exact characters
    delay                       seconds to wait before sending
    seconds                     [least, most] that the answer may take
    send, take                  the request is sent in the background under a name; a later step takes its answer

In a body, `{"$repeat": ["x", 5]}` is "xxxxx" and `{"$bytes": "AAE="}` the decoded bytes. Names stand for values
that differ between runs. The first answer that shows a name sets it, every later use has to agree:

    $session1                   an ID or another piece of text
    $index:a                    a number; `$index:a+1` and `$index:a-1` in requests
    $index:a<b                  the number b, which has to be greater than a; chains of < and <= are fine
    $any                        anything
    $absent                     the member must not be there
    $starts:text                text that begins so
    $base64:text                text that was encoded
    {"$one_of": [...]}          one of these, the first being what Consul 1.8.7 says
    {"$unordered": [...]}       a list in any order

Members that a transcript does not mention are allowed in an answer.
"""

import argparse
import base64
import http.client
import json
import re
import sys
import threading
import time
import urllib.parse
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
lazy from collections.abc import Collection

type Json = Any
type Names = dict[str, str | int]
type Step = dict[str, Json]

KNOWN: Names = {
    "master": "5c0ffee0-0000-4000-8000-000000000001",
    "agentmaster": "5c0ffee0-0000-4000-8000-000000000002",
}
"""Secrets that an agent has to be started with; `--set` changes them."""
TIMEOUT = 90.0
"""Seconds until an answer counts as missing."""
HEAD_START = 0.3
"""Seconds for which a request in the background stays blocked before the next step."""

_NAME = re.compile(r"\$(?:index:([a-z]+[0-9]*)([+-][0-9]+)?|([a-z]+[0-9]*))")
_CHAIN = re.compile(r"(<=|<)")


class UnknownNameError(Exception):
    """A request needs a value that no answer has shown."""


@dataclass(slots=True)
class Answer:
    """A response: status, headers by lower-case name, body, and duration in seconds."""

    status: int
    headers: dict[str, str]
    body: bytes
    seconds: float


@dataclass(slots=True)
class Waiting:
    """A request in the background."""

    thread: threading.Thread
    answers: list[Answer] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)


def fill(text: str, names: Names) -> str:
    """Put values in place of names.

    Raises:
        UnknownNameError: a name has no value yet.
    """

    def value(found: re.Match[str]) -> str:
        name = f"index:{found[1]}" if found[1] else found[3]
        if name not in names:
            raise UnknownNameError(f"${name} is not known")
        known = names[name]
        return str(int(known) + int(found[2])) if found[2] else str(known)

    return _NAME.sub(value, text)


def encode(body: Json, names: Names) -> bytes | None:
    """Make the bytes of a request's body."""
    if body is None:
        return None
    if isinstance(body, dict) and "$repeat" in body:
        text, times = body["$repeat"]
        return str(text).encode() * int(times)
    if isinstance(body, dict) and "$bytes" in body:
        return base64.b64decode(body["$bytes"])
    return fill(
        body if isinstance(body, str) else json.dumps(_encoded(body, names)), names
    ).encode()


def _encoded(value: Json, names: Names) -> Json:
    """Expand the markers `$base64:` (values in transactions) and `$index:` (numbers)."""
    if isinstance(value, dict):
        return {key: _encoded(member, names) for key, member in value.items()}
    if isinstance(value, list):
        return [_encoded(member, names) for member in value]
    if isinstance(value, str) and value.startswith("$base64:"):
        return base64.b64encode(fill(value.removeprefix("$base64:"), names).encode()).decode()
    if isinstance(value, str) and value.startswith("$index:"):
        return int(fill(value, names))
    return value


def ask(base_url: str, step: Step, names: Names) -> Answer:
    """Send the request of a step exactly as it is written, without following redirects."""
    base = urllib.parse.urlsplit(base_url)
    headers = {name: fill(value, names) for name, value in step.get("headers", {}).items()}
    path, body = fill(step["path"], names), encode(step.get("body"), names)
    secure = base.scheme == "https"
    kind = http.client.HTTPSConnection if secure else http.client.HTTPConnection
    connection = kind(
        base.hostname or "127.0.0.1", base.port or (443 if secure else 80), timeout=TIMEOUT
    )
    began = time.monotonic()
    try:
        connection.request(step["method"], path, body, headers)
        response = connection.getresponse()
        content = response.read()
    finally:
        connection.close()
    found = {name.lower(): value for name, value in response.getheaders()}
    return Answer(response.status, found, content, time.monotonic() - began)


def compare(wanted: Json, found: Json, names: Names, where: str = "body") -> list[str]:
    """List the differences between a template and a value; sets names that are new."""
    if isinstance(wanted, dict) and "$one_of" in wanted:
        return _compare_choice(wanted["$one_of"], found, names, where)
    if isinstance(wanted, dict) and "$unordered" in wanted:
        return _compare_unordered(wanted["$unordered"], found, names, where)
    if isinstance(wanted, dict) and isinstance(found, dict):
        return _compare_members(wanted, found, names, where)
    if isinstance(wanted, list) and isinstance(found, list) and len(wanted) == len(found):
        pairs = enumerate(zip(wanted, found, strict=True))
        return [
            line
            for at, (one, other) in pairs
            for line in compare(one, other, names, f"{where}[{at}]")
        ]
    if isinstance(wanted, str) and "$" in wanted:
        return _compare_text(wanted, found, names, where)
    if type(wanted) is type(found) and wanted == found:
        return []
    return [f"{where}: wanted {_short(wanted)}, got {_short(found)}"]


def _compare_members(
    wanted: dict[str, Json], found: dict[str, Json], names: Names, where: str
) -> list[str]:
    lines = []
    for key, value in wanted.items():
        if value == "$absent":
            if key in found:
                lines.append(f"{where}.{key}: wanted no such member, got {_short(found[key])}")
        elif key not in found:
            lines.append(f"{where}.{key}: missing, wanted {_short(value)}")
        else:
            lines += compare(value, found[key], names, f"{where}.{key}")
    return lines


def _compare_choice(choices: list[Json], found: Json, names: Names, where: str) -> list[str]:
    for choice in choices:
        trial = dict(names)
        if not compare(choice, found, trial, where):
            names.update(trial)
            return []
    return [f"{where}: wanted one of {_short(choices)}, got {_short(found)}"]


def _compare_unordered(wanted: list[Json], found: Json, names: Names, where: str) -> list[str]:
    if not isinstance(found, list) or len(found) != len(wanted):
        return [f"{where}: wanted {len(wanted)} in any order, got {_short(found)}"]
    left = list(found)
    for one in wanted:
        for other in left:
            trial = dict(names)
            if not compare(one, other, trial, where):
                names.update(trial)
                left.remove(other)
                break
        else:
            return [f"{where}: {_short(one)} is not in {_short(left)}"]
    return []


def _compare_text(wanted: str, found: Json, names: Names, where: str) -> list[str]:
    if wanted == "$any":
        return []
    if wanted.startswith("$index:"):
        return _compare_number(wanted.removeprefix("$index:"), found, names, where)
    if not isinstance(found, str):
        return [f"{where}: wanted {wanted}, got {_short(found)}"]
    text, begins = found, wanted.startswith("$starts:")
    if wanted.startswith("$base64:"):
        text = base64.b64decode(found).decode(errors="replace")
    template = re.sub(r"^\$(starts|base64):", "", wanted)
    pattern, new, at = "", [], 0
    for name in _NAME.finditer(template):
        key = f"index:{name[1]}" if name[1] else name[3]
        pattern += re.escape(template[at : name.start()])
        pattern += re.escape(str(names[key])) if key in names else "(.+?)"
        new += [key] if key not in names else []
        at = name.end()
    match = re.match(
        pattern + re.escape(template[at:]) + ("" if begins else r"\Z"), text, re.DOTALL
    )
    if not match:
        return [f"{where}: wanted {_short(template)}, got {_short(text)}"]
    for key, value in zip(new, match.groups(), strict=True):
        names[key] = int(value) if key.startswith("index:") else value
    return []


def _compare_number(chain: str, found: Json, names: Names, where: str) -> list[str]:
    """Compare with `a`, `a<b`, `a<=b<c`, in which at most one name is new: that of `found`."""
    try:
        number = int(found)
    except TypeError, ValueError:
        return [f"{where}: wanted a number, got {_short(found)}"]
    parts = _CHAIN.split(chain)
    new = [name for name in parts[::2] if f"index:{name}" not in names]
    if not new and len(parts) == 1:
        known = int(names[f"index:{chain}"])
        return (
            [] if number == known else [f"{where}: wanted {known} ($index:{chain}), got {number}"]
        )
    values = [number if name in new else int(names[f"index:{name}"]) for name in parts[::2]]
    for low, sign, high in zip(values, parts[1::2], values[1:], strict=False):
        if low > high or (low == high and sign == "<"):
            return [
                f"{where}: wanted {chain}, got {number} where {dict(zip(parts[::2], values, strict=True))}"
            ]
    names.update({f"index:{name}": number for name in new})
    return []


def check(step: Step, answer: Answer, names: Names) -> list[str]:
    """List what is wrong with an answer."""
    lines = compare(step["status"], answer.status, names, "status")
    for name, value in step.get("response_headers", {}).items():
        found = answer.headers.get(name.lower())
        if found is None:
            lines.append(f"{name}: missing")
        elif name == "Content-Type":
            lines += compare(value.partition(";")[0], found.partition(";")[0], names, name)
        else:
            lines += compare(value, found, names, name)
    text = answer.body.decode(errors="replace")
    if "response_text" in step:
        lines += compare(step["response_text"], text, names)
    elif "response_body" in step:
        lines += compare(step["response_body"], _content(answer, text), names)
    low, high = step.get("seconds", (0.0, TIMEOUT))
    if not low <= answer.seconds <= high:
        lines.append(f"time: wanted {low} to {high} s, took {answer.seconds:.2f} s")
    return lines


def _content(answer: Answer, text: str) -> Json:
    if answer.body and "json" in answer.headers.get("content-type", ""):
        try:
            return json.loads(text)
        except ValueError:
            return text
    return text


def _short(value: Json) -> str:
    text = json.dumps(value, ensure_ascii=False)
    return text if len(text) <= 200 else text[:200] + "…"


def _send(base_url: str, step: Step, names: Names) -> Waiting:
    known = dict(names)

    def run() -> None:
        try:
            waiting.answers.append(ask(base_url, step, known))
        except (OSError, http.client.HTTPException, UnknownNameError) as error:
            waiting.errors.append(f"no answer: {error!r}")

    waiting = Waiting(threading.Thread(target=run, daemon=True))
    waiting.thread.start()
    return waiting


def _wait_until_blocked(base_url: str, requests: Collection[Waiting], names: Names) -> None:
    """Wait until each request blocks or has ended. Consul does not count blocked queries."""
    step = {"method": "GET", "path": "/v1/agent/self?token=$master"}
    while True:
        counts = json.loads(ask(base_url, step, names).body)["Stats"].get("connections", {})
        pending = sum(request.thread.is_alive() for request in requests)
        if int(counts.get("http_blocked", pending)) >= pending:
            return
        time.sleep(0.01)


def play(base_url: str, steps: list[Step], names: Names) -> list[tuple[Step, list[str]]]:
    """Replay one scenario and return the differences for each checked step."""
    results: list[tuple[Step, list[str]]] = []
    background: dict[str, Waiting] = {}
    for step in steps:
        time.sleep(step.get("delay", 0.0))
        if "send" in step:
            background[step["send"]] = _send(base_url, step, names)
            _wait_until_blocked(base_url, background.values(), names)
            time.sleep(HEAD_START)
            continue
        try:
            if "take" in step:
                waiting = background.pop(step["take"])
                waiting.thread.join()
                lines = waiting.errors or check(step, waiting.answers[0], names)
            else:
                lines = check(step, ask(base_url, step, names), names)
        except (OSError, http.client.HTTPException, UnknownNameError) as error:
            lines = [f"no answer: {error!r}"]
        results.append((step, lines))
    return results


def main() -> int:
    """Replay one file."""
    parser = argparse.ArgumentParser(description="Replay a transcript against an agent.")
    parser.add_argument("base_url", help="of the agent, like http://127.0.0.1:8500")
    parser.add_argument("file", type=Path, help="the transcript")
    parser.add_argument(
        "--scenario", default="", metavar="TEXT", help="only scenarios whose name contains this"
    )
    parser.add_argument(
        "--show", type=int, default=10, metavar="N", help="steps whose differences are shown (10)"
    )
    parser.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", help="like master=SECRET"
    )
    options = parser.parse_args()
    scenarios: dict[str, list[Step]] = {}
    for step in json.loads(options.file.read_text(encoding="utf-8")):
        if options.scenario in step["scenario"]:
            scenarios.setdefault(step["scenario"], []).append(step)
    given = dict(pair.partition("=")[::2] for pair in options.set)
    passed = failed = 0
    for name, steps in scenarios.items():
        for number, (step, lines) in enumerate(
            play(options.base_url, steps, {**KNOWN, **given}), 1
        ):
            passed, failed = (passed, failed + 1) if lines else (passed + 1, failed)
            if lines and failed <= options.show:
                print(f"{name}, answer {number}: {step['method']} {step['path']}")
                print("".join(f"    {line}\n" for line in lines), end="")
    print(f"{passed} passed, {failed} failed")
    return 2 if not scenarios else int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
