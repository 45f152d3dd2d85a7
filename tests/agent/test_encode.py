"""Text with surrogates can be sent as JSON, and one module decides what replaces them."""

import json
import time
from types import SimpleNamespace

import pytest

from agent.commands.kv_transfer import export_keys
from agent.encode import to_utf8, to_utf8_with_question_marks
from agent.http.answers import Renderer, json_text
from agent.http.endpoint import Reply, Rows
from gossip.system.records import checked_line
from tests import ROOT
from tests.support.agents import running

DECIDES_ITSELF = {
    "agent/commands/setup/address.py": "compares the text, or prints it as advice",
    "agent/commands/setup/ci.py": "only compares the text",
    "agent/commands/setup/hcl_text.py": "writes HCL, and escapes what is not printable",
    "agent/commands/setup/service.py": "writes a unit file",
    "agent/config/address_templates.py": "quotes an interface's name in a template",
    "agent/monitoring/incidents/trial.py": "rejects the record",
    "agent/pools/tags_file.py": "such tags are rejected",
    "agent/store/etcd/records.py": "such writes are rejected",
    "agent/store/rows.py": "such writes are rejected",
}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("aä\U0001f600\ufffd", "aä\U0001f600\ufffd"),
        ("a\udc80\udcff", "a\ufffd\ufffd"),
        ("a\udce2\udc82", "a\ufffd"),  # the bytes of one truncated character
        ("\udcc3\udca4", "ä"),
        ("\ud800 \udc7f \udd00 \udfff", "\ufffd \ufffd \ufffd \ufffd"),
        ("\udcc3\ud800\udca4", "\ufffd\ufffd\ufffd"),
    ],
    ids=["valid", "bytes", "truncated", "valid bytes", "no bytes", "mixed"],
)
def test_surrogates_become_the_replacement_character(text, expected):
    assert to_utf8(text) == expected.encode()


def test_valid_text_is_encoded_once():
    calls = []

    class Counted(str):
        __slots__ = ()

        def encode(self, *arguments):
            calls.append(arguments)
            return b"encoded"

    assert (to_utf8(Counted("ä")), calls) == (b"encoded", [()])


def test_each_surrogate_becomes_one_question_mark():
    assert to_utf8_with_question_marks("ä\ud800\udce2\udc82") == "ä???".encode()


@pytest.mark.parametrize("pretty", [False, True])
@pytest.mark.parametrize("surrogate", [chr(0xD800), chr(0xDCFF)], ids=["lone", "byte"])
@pytest.mark.parametrize(
    ("shape", "expected"),
    [
        (lambda text: [text], ["\ufffd"]),
        (lambda text: Rows([text], json_text), ["\ufffd"]),
        (lambda text: Rows([text], json_text, key=str), {"\ufffd": "\ufffd"}),
    ],
    ids=["data", "rows", "rows by key"],
)
async def test_every_shape_of_reply_can_have_a_surrogate(shape, expected, surrogate, pretty):
    body = await Renderer().render(None, Reply(shape(surrogate)), pretty=pretty)

    assert json.loads(body.decode()) == expected


async def test_the_history_lists_a_stored_rollout_with_a_lone_surrogate(tmp_path):
    rollout = {"name": "deploy", "id": "r1", "age": 0, "at": time.time(), "token": "ci\ud800"}
    path = tmp_path / "events" / "rollouts"
    path.parent.mkdir(mode=0o700)
    path.write_bytes(checked_line({"version": 1}) + checked_line(rollout))

    async with running("a", data_dir=str(tmp_path)) as agent:
        await agent.monitor.incidents.start()
        answer = await agent.get("/v1/agent/history")

    assert answer.status == 200
    assert "ci\ufffd" in answer.text


def test_a_key_with_a_lone_surrogate_is_exported():
    printed = []
    answer = SimpleNamespace(objects=lambda: [{"Key": "a\ud800", "Flags": 0}])
    kv = SimpleNamespace(get=lambda *_, **__: answer)

    export_keys(SimpleNamespace(print_bytes=printed.append), kv)

    assert json.loads(printed[0].decode()) == [{"key": "a\ufffd", "flags": 0, "value": ""}]


def test_a_module_that_writes_unescaped_json_uses_the_shared_encoder():
    sources = {str(path.relative_to(ROOT)): path.read_text() for path in ROOT.glob("agent/**/*.py")}
    del sources["agent/encode.py"]

    others = {
        name
        for name, source in sources.items()
        if "ensure_ascii=False" in source and "from agent.encode import" not in source
    }

    assert others <= DECIDES_ITSELF.keys()
