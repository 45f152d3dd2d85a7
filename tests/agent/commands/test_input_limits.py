"""A command reads no more of a file or of stdin than it could use."""

import io

import pytest

pytestmark = pytest.mark.slow

MIB = 1 << 20


class Endless(io.RawIOBase):
    """Yields zeros, and runs out of memory after 80 MiB."""

    given = 0

    def readable(self):
        return True

    def readinto(self, buffer):
        self.given += len(buffer)
        if self.given > 80 * MIB:
            raise MemoryError
        return len(buffer)


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("event -payload-file=- deploy", "stdin exceeds the limit of 1048576 bytes"),
        ("event -batch=1 -payload-file=- deploy", "stdin exceeds the limit of 1048576 bytes"),
        ("acl create -rules=-", "stdin exceeds the limit of 1048576 bytes"),
        ("acl destroy -", "stdin exceeds the limit of 1048576 bytes"),
        ("kv put key -", "stdin exceeds the limit of 67108864 bytes"),
        ("kv put -base64 key -", "stdin exceeds the limit of 67108864 bytes"),
        ("kv import -", "stdin does not fit in memory"),
    ],
)
def test_an_endless_input_is_refused(fake, gossip, monkeypatch, command, error):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(Endless())))

    result = gossip(*command.split())

    assert (result.code, result.err, fake.requests) == (1, f"Error! {error}\n", [])


def test_a_file_may_have_the_size_of_the_largest_payload(fake, gossip, tmp_path):
    file = tmp_path / "payload"
    command = "event", "-large", f"-payload-file={file}", "deploy"
    file.write_bytes(bytes(MIB))
    assert gossip(*command).code == 0

    file.write_bytes(bytes(MIB + 1))

    assert gossip(*command) == (1, "", f"Error! {file} exceeds the limit of {MIB} bytes\n")
    assert [len(request.body) for request in fake.requests] == [MIB]


@pytest.mark.parametrize("command", ["members -token=-", "keyring -install=-"])
def test_a_secret_in_utf_16_on_stdin_is_neither_sent_nor_shown(fake, gossip, stdin, command):
    stdin("s3cret\r\n".encode("utf-16"))

    code, out, err = gossip(*command.split())

    assert (code, out, fake.requests) == (1, "", [])
    assert "the secret on standard input is not UTF-8" in err
    assert "s3cret" not in err.replace("\0", "")
