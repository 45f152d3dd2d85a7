"""What a run of a handler's program reports, and when it counts as not started."""

import logging

import pytest

from agent.decode import Body
from agent.logs.lines import LogHandler
from agent.model.watches import PlanError, watch_definition
from agent.process.captured import Tail
from agent.watches.progress import News
from agent.watches.script import run_handler, run_logged
from gossip.handlers.outcomes import ONLY_STDOUT, worst
from gossip.handlers.runner import NotStartedError
from gossip.wire.receipt import ReceiptState

FAILED = ReceiptState.FAILED


@pytest.fixture(autouse=True)
def _scripts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    for name, text, mode in (
        ("half", "#!/bin/sh\necho x >>ran\n./missing\n", 0o755),
        ("half-plain", "echo x >>ran\n./missing\n", 0o755),
        ("data", "echo x >>ran\n", 0o644),
        ("foreign", "#!/missing/interpreter\n", 0o755),
    ):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(mode)


async def run(command, output=None, env=None, **options):
    args = ("/bin/sh", "-c", command)
    return await run_logged(
        ("event", "user:x"), args, output or Tail(), b"in", env or {}, **options
    )


@pytest.mark.parametrize(
    "command",
    [
        "./missing", "./data", "./foreign", "/", "not-on-the-path x", "sh ./missing",
        "A=1 B='x y' ./missing $A", "./missing >>log 2>&1", ">log 2>&1 ./missing", "~/missing",
        '"$HOME/missing" 2>log', "exec ./missing", "'./mis sing' 'a;b' 2>log", "python3 ./missing",
    ],
)  # fmt: skip
async def test_a_command_whose_only_program_cannot_run_is_not_started(command, caplog):
    with pytest.raises(NotStartedError):
        await run(command, event_id="e1")
    assert "event handler cannot run event=user:x error=" in caplog.text
    assert "id=e1" in caplog.text


@pytest.mark.parametrize(
    "command",
    [
        "./half", "./half-plain", "sh ./half", "exec ~/half", "echo x >>ran && ./missing",
        "echo x >>ran\n./missing", "./missing $(echo x >>ran)", './missing "`echo x >>ran`"',
        'A="$(echo x >>ran)" ./missing', "./missing || ./half", "./hal[f]", "./$NAME", ". ./half",
        "eval 'echo x >>ran; ./missing'", "sh -c ./half", "#./missing\n./half",
    ],
)  # fmt: skip
async def test_a_command_that_has_done_something_has_failed(command, tmp_path):
    assert await run(command, env={"NAME": "half"}) == (FAILED, 127)
    assert (tmp_path / "ran").read_text() == "x\n"


async def test_a_script_that_is_being_written_is_not_started(tmp_path):
    with (tmp_path / "half").open("a"), pytest.raises(NotStartedError, match="busy"):
        await run("./half")


async def test_a_missing_program_of_a_watch_is_not_started(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))  # an unreadable folder there gives another error
    plan = watch_definition(Body({"type": "nodes", "args": ["not-on-the-path"]}))
    with pytest.raises(NotStartedError, match="No such file"):
        await run_handler(plan.handler, News(1, [], b"[]"))


@pytest.mark.parametrize("name", ["a\0b", "x" * 3_000_000], ids=["NUL", "long"])
async def test_an_event_that_no_program_can_take_has_failed(name):
    receipt = await run("true", env={"SERF_USER_EVENT": name})
    assert (receipt.state, receipt.stderr[:11]) == (FAILED, "cannot run:")


@pytest.mark.promise(
    "A receipt has at most 512 bytes of a handler's output: the end of a failed run's standard error."
)
async def test_only_the_end_of_a_failed_runs_stderr_is_reported(caplog, monkeypatch):
    root = logging.getLogger()
    monkeypatch.setattr(root, "handlers", [*root.handlers, LogHandler(secrets=["the-token"])])
    receipt = await run("echo out; echo no space >&2; exit 3", event_id="e1")
    assert (*receipt, receipt.stderr) == (FAILED, 3, "no space")
    assert 'event handler failed event=user:x code=3 id=e1 stderr="no space"' in caplog.text
    assert (await run("echo fine >&2")).stderr == ""
    assert (await run(f"echo {'€' * 3000} >&2; false")).stderr == "€" * 170
    cut_in_secret = await run(f"echo the-token{'x' * 507} >&2; false")
    assert cut_in_secret.stderr == "***" + "x" * 507


async def test_the_answer_to_a_query_has_both_streams_in_order():
    output = Tail()
    await run("echo 1; echo 2 >&2; echo 3; echo 4 >&2", output, {"SERF_EVENT": "query"})
    assert output.text() == "1\n2\n3\n4\n"
    assert (await run("echo out; false", env={"SERF_EVENT": "query"})).stderr == ""


async def test_the_timeout_of_a_watch_fails_the_run(caplog):
    handler = "trap 'exit 0' TERM; sleep 100"
    plan = watch_definition(Body({"type": "nodes", "handler": handler, "timeout": "200ms"}))
    receipt = await run_handler(plan.handler, News(1, [], b"[]"), event_id="e1")
    assert (*receipt, receipt.stderr.splitlines()[-1]) == (FAILED, None, "timed out after 200ms")
    assert "watch handler timed out handler=sh timeout=200ms id=e1" in caplog.text


def test_an_http_handlers_own_timeout_comes_first():
    def timeout(own, **keys):
        http = {"handler_type": "http", "http_handler_config": {"path": "http://h/", **own}}
        return watch_definition(Body({"type": "nodes", **http, **keys})).handler.timeout

    assert timeout({}) == 10
    assert timeout({}, timeout="3s") == 3
    assert timeout({"timeout": "2s"}, timeout="3s") == 2
    with pytest.raises(PlanError, match="below 0s"):
        timeout({}, timeout="-1s")


async def test_a_failure_with_only_standard_output_says_how_to_see_it(caplog):
    caplog.set_level(logging.INFO)

    receipt = await run("echo migration failed; echo >&2; exit 3")

    assert (*receipt, receipt.stderr) == (FAILED, 3, ONLY_STDOUT)
    assert f'event handler failed event=user:x code=3 note="{ONLY_STDOUT}"' in caplog.text
    assert "migration" not in caplog.text


@pytest.mark.parametrize(
    ("command", "stderr"),
    [("exit 3", ""), ("echo; exit 3", ""), ("echo out", ""), ("sh -c 'echo a; exit 3' >&2", "a")],
)
async def test_no_other_run_gets_the_note_on_standard_output(command, stderr):
    assert (await run(command)).stderr == stderr


async def test_a_timeout_stays_the_last_line_after_the_note():
    receipt = await run("echo waiting; sleep 100", timeout=0.5)

    assert receipt.stderr == f"{ONLY_STDOUT}\ntimed out after 500ms"


async def test_the_note_does_not_hide_the_error_of_another_handler():
    receipts = [await run("echo out; exit 3"), await run("echo no space >&2; exit 4")]

    assert worst(receipts).stderr == "no space"


async def test_a_missing_program_is_still_retried_with_the_advised_redirection():
    with pytest.raises(NotStartedError):
        await run("not-on-the-path >&2")
