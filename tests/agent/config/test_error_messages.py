"""The errors for repeated blocks, and for files with very many mistakes."""

import pytest

from agent.config.parse import parse
from agent.config.schema import AgentConfigError

DATA = "-data-dir=/nonexistent/data"
CHECK = 'check { ttl = "1s" } '


def errors_of(text: str) -> tuple[str, ...]:
    with pytest.raises(AgentConfigError) as caught:
        parse([DATA, f"-hcl={text}"])
    return caught.value.errors


@pytest.mark.parametrize(
    ("text", "key", "block"),
    [
        ("ports { http = 1 } ports { dns = 2 }", "ports", "ports"),
        ("tls { defaults {} defaults {} }", "tls.defaults", "tls.defaults"),
        ('node_meta { a = "s3cret" } node_meta { b = "c" }', "node_meta", "node_meta"),
        ('tags { a = "s3cret" } tags { b = "c" }', "tags", "tags"),
        ('service { name = "a" meta { a = "b" } meta { c = "d" } }', "service", "meta"),
        (
            'service { name = "a" check { http = "http://a" interval = "1s" header {} header {} } }',
            "service",
            "header",
        ),
    ],
)
def test_a_refused_block_is_called_repeated(text: str, key: str, block: str) -> None:
    assert errors_of(text) == (
        f"flag -hcl: key {key}: the block {block} is repeated; merge its keys into one block",
    )


def test_a_repeated_check_of_a_service_points_to_checks() -> None:
    (error,) = errors_of(f'service {{ name = "a" {CHECK * 2} }}')

    assert error.endswith("the block check is repeated; list several as checks = [{…}, {…}]")


def test_another_mistake_is_not_blamed_on_repeated_blocks() -> None:
    (error,) = errors_of(
        'service { name = "a" check = 1 checks = [{ ttl = "1s" }, { ttl = "2s" }] }'
    )

    assert error.endswith("Check is not an object")


def test_services_may_be_repeated() -> None:
    config = parse([DATA, '-hcl=service { name = "a" } service { name = "b" }'])

    assert len(config.services) == 2


def unknown_keys(count: int) -> str:
    return "".join(f"log_level{number} = 1\n" for number in range(count))


@pytest.mark.parametrize(
    ("count", "rest"),
    [(50, ()), (51, ("and 1 more error",)), (300, ("and 250 more errors",))],
)
def test_errors_beyond_the_limit_are_counted(
    monkeypatch: pytest.MonkeyPatch, count: int, rest: tuple[str, ...]
) -> None:
    searches: list[str] = []
    monkeypatch.setattr(
        "agent.config.layers.suggest", lambda key, *_, **__: searches.append(key) or ""
    )

    errors = errors_of(unknown_keys(count))

    assert errors[49] == "flag -hcl: unknown key log_level49 (value 1)"
    assert errors[50:] == rest
    assert len(searches) == 50


def test_duplicates_beyond_the_limit_are_counted() -> None:
    assert errors_of("server = false\n" * 100)[50:] == ("and 49 more errors",)
