"""Runs the programs of the pages about the library."""

from __future__ import annotations

import re
import subprocess
import sys

from simulations.local.ports import Ports
from tests.support.pages import ROOT, blocks, page, section


def output_of(program: str) -> list[str]:
    """Run a Python program with leased ports in place of its own, and return its output lines."""
    with Ports() as ports:
        for port in set(re.findall(r"(?<=port=)[1-9]\d*", program)):
            program = re.sub(rf"\b{port}\b", str(ports.take()), program)
        done = subprocess.run(
            [sys.executable, "-c", program],
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
            cwd=ROOT,
        )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.splitlines()


def test_the_library_example_runs_and_prints_what_it_says() -> None:
    (first,) = blocks("python", section("samples", "The library"))

    joined, fired, members = output_of(first)

    assert joined.startswith("MemberJoined(member=Member(name='two'")
    assert fired == "UserEvent(ltime=1, name='deploy', payload=b'v2', coalesce=True)"
    assert members == "[('one', 'ALIVE', {}), ('two', 'ALIVE', {'role': 'web'})]"


def test_the_first_example_of_the_library_page_prints_its_event() -> None:
    first, *_ = blocks("python", page("library"))

    assert output_of(first) == ["UserEvent(ltime=1, name='deploy', payload=b'v2', coalesce=True)"]


def test_the_query_example_is_answered() -> None:
    (program,) = blocks("python", section("library-reference", "Queries"))

    printed = output_of(program)

    assert printed == ["QueryAck(node='one')", "QueryAnswer(node='one', payload=b'42')"]


def test_the_handler_example_is_confirmed() -> None:
    (program,) = blocks("python", section("library", "Handle events"))

    assert output_of(program) == ["installing v2", "handled"]


def test_the_example_of_a_call_prints_its_answer() -> None:
    (program,) = blocks("python", section("library", "Call one member"))

    assert "b'HELLO'" in output_of(program)


def test_the_example_for_http_events_prints_a_fired_event() -> None:
    (program,) = blocks("python", section("library-reference", "Events fired over HTTP"))
    driver = """
import asyncio, gossip
async def main():
    async with Cluster(gossip.Config.lan("one", bind="127.0.0.1", port=0)) as one:
        events = one.subscribe(kinds=(gossip.UserEvent,))
        following = asyncio.create_task(follow(one))
        await asyncio.sleep(0)
        await one.fire("deploy", b"v2")
        await anext(events)
    await following
asyncio.run(main())
"""

    (printed,) = output_of(program + driver)

    assert printed.startswith("deploy b'v2' ")


def test_the_retry_join_example_waits_for_its_seed() -> None:
    (program,) = blocks("python", section("library", "Join before the seeds run"))

    assert output_of(program.replace("basicConfig", "disable")) == ["1"]


def test_the_example_of_owners_runs() -> None:
    (program,) = blocks("python", section("library", "Who owns a key"))

    assert output_of(program) == ["one", "None"]


def test_both_members_of_the_example_call_the_same_owner() -> None:
    (program,) = blocks("python", section("library", "Call the owner of a key"))

    assert output_of(program) == ["b'1'", "b'2'"]


def test_the_example_of_a_members_data_runs() -> None:
    (program,) = blocks("python", section("library-reference", "Data of a member"))

    assert output_of(program) == ["b'shards 1-4000'"]


def test_programs_without_asyncio_work_as_the_documentation_says() -> None:
    (threads,) = blocks("python", section("library", "Threads, Flask, Django, Celery"))

    assert output_of(threads) == [
        "UserEvent(ltime=1, name='deploy', payload=b'v2', coalesce=True)",
        "['one']",
    ]
