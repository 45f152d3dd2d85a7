"""The mirror of the tokens knows their versions without a pass over all of them."""

from agent.model.entries import TokenEntry
from agent.store.tokens import Tokens


def versions(tokens):
    return [index for index in range(5) if tokens.has_modify_index(index)]


def test_a_version_lasts_until_its_last_token_is_changed_or_removed():
    tokens = Tokens()
    for name, index in {"a": 1, "b": 1, "c": 2}.items():
        tokens.put(TokenEntry(id=name, modify_index=index))

    tokens.put(TokenEntry(id="a", modify_index=3))
    assert versions(tokens) == [1, 2, 3]
    tokens.remove("b")
    tokens.put(TokenEntry(id="c", modify_index=2))
    assert versions(tokens) == [2, 3]
    tokens.put(TokenEntry(id="c", modify_index=4))
    assert versions(tokens) == [3, 4]


def test_a_check_after_a_write_reads_no_other_token():
    reads = []

    class Watched(TokenEntry):
        def __getattribute__(self, name):
            reads.append(name)
            return super().__getattribute__(name)

    tokens = Tokens()
    tokens.put(Watched(id="other", modify_index=1))
    reads.clear()

    tokens.put(TokenEntry(id="new", modify_index=2))

    assert (versions(tokens), reads) == ([1, 2], [])
