"""What a failed job prints: the cause on standard error, and a resume that bash can read."""

import asyncio
import contextlib
import json
import os
import shlex
import subprocess
import sys

import pytest

from agent.commands.rollout.shell import pastable
from agent.commands.support.receipts import FailureTexts
from gossip.wire.address import join_host_port
from tests.support.rollouts import WITHIN, Pool, going_on

pytestmark = pytest.mark.slow

HOSTILE = b'-{\n\t"it\'s": "!! \\n $HOME `id`"}\r\xc2\xa0\xff0\x1b[2J \xc3\xa9\n'
SECRET = "password=hunter2"


@pytest.fixture
async def pool(tmp_path, ports):
    async with contextlib.AsyncExitStack() as stack:
        yield Pool(tmp_path, ports, stack)


async def run(pool, *words):
    """Return the status, the standard output and the standard error of a command."""
    process = await pool.start(shlex.join(words), pool.at, subprocess.PIPE)
    output, errors = await process.communicate()
    return process.returncode, output.decode(), errors.decode()


def pasted(line):
    """Return the words that bash reads from a typed line, with history expansion."""
    script = f"set -H -o history\nprintf '%s\\0' {line}\n".encode()
    done = subprocess.run(["bash"], input=script, capture_output=True, check=True, timeout=WITHIN)
    return [os.fsdecode(word) for word in done.stdout.split(b"\0")[:-1]]


def test_bash_reads_every_word_back():
    words = [
        *("", "v2", "-3", "!!", "it's !!", '"!x', "a\\", "\\n", "~", "a  b ", "\n'!!", "\\\n", "\u2028"),
        *(os.fsdecode(bytes([byte]) + b"a") for byte in range(1, 256)),
        os.fsdecode(HOSTILE),
    ]  # fmt: skip

    line = pastable(words)

    assert line.isprintable()
    assert pasted(line) == words


def test_members_with_the_same_text_share_it_also_across_batches():
    texts = FailureTexts()
    failed = {"Stderr": "cause\n\tend"}

    first = texts.lines({"a": failed, "b": {"Stderr": "one line"}, "c": failed, "d": {}})
    second = texts.lines({"a": failed, "e": failed})

    assert first == ["Standard error at a, c:", "    | cause", "    |         end"]
    assert second == ["Standard error at e: the same as at a"]


async def test_a_timeout_shows_the_handlers_words_and_the_pasted_resume_is_accepted(pool):
    handler = "-event-handler=user:hang=echo downloading >&2; exec sleep 60"
    await pool.add("web-1", flags=[handler, "-event-handler-timeout=1s"])
    await pool.join()
    payload = os.fsdecode(HOSTILE)
    text = "Standard error at web-1:\n    | downloading\n    | timed out after 1s\n"

    status, output, errors = await run(
        pool, "gossip", "event", "-batch=1", "-retain", f"-wait={WITHIN}s", "--", "hang", payload
    )
    assert (status, text in errors, "downloading" in output) == (2, True, False), errors
    assert "web-1 failed: timed out after 1s\n" in output

    status, table, errors = await run(pool, "gossip", "receipts", "hang")
    assert (status, errors, "downloading" in table) == (2, text, False)

    words = pasted(going_on(output))
    status, output, errors = await run(pool, *words[:2], "-format=json", *words[2:])
    assert (status, words[-1], "downloading" in errors) == (2, payload, False), errors
    assert json.loads(output)["Resume"].endswith(shlex.join(["--", "hang", payload]))

    piped = "echo v2 | " + shlex.join(
        [sys.executable, "-m", "agent", "event", "-batch=1", "-retain"]
    )
    address = join_host_port(*pool.agents[pool.at].http)
    process = await asyncio.create_subprocess_shell(
        f"{piped} -http-addr={address} -payload-file=- hang",
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
    )
    assert b"needs the same payload again" in (await process.communicate())[1]


async def test_a_job_is_told_of_a_critical_check_as_far_as_its_token_may_know(pool):
    rules = 'event "deploy" { policy = "write" } node "" { policy = "read" }'
    tokens = {
        "new": rules + ' service "" { policy = "read" }',
        "old": rules,
    }  # as `init -ci` has written
    for name in tokens:
        (pool.folder / name).write_text(name * 16)
    settings = pool.folder / "ci.json"
    definitions = [
        {"name": name, "secret_file": str(pool.folder / name), "rules": text}
        for name, text in tokens.items()
    ]
    service = {"name": "web", "check": {"ttl": "1h"}}
    settings.write_text(json.dumps({"http_tokens": definitions, "service": service}))
    await pool.add("web-1", flags=[f"-config-file={settings}"])
    await pool.join()
    await pool.agents["web-1"].call("PUT", f"/v1/agent/check/fail/service:web?note={SECRET}")

    for name, check in (
        ("new", 'check "service:web"'),
        ("old", "a check that the token may not read"),
    ):
        command = f"gossip event -token-file={pool.folder / name} -batch=1 -healthy=1s -wait=10m"
        process = await pool.start(f"{command} deploy {name}", pool.at, subprocess.PIPE)
        try:
            async with asyncio.timeout(WITHIN):
                errors = await process.stderr.readuntil(b" is critical\n")
        finally:
            process.terminate()
            rest = await process.communicate()

        assert errors.decode().splitlines()[-1] == f"Waiting for web-1: {check} is critical"
        assert SECRET.encode() not in b"".join((errors, *rest))
