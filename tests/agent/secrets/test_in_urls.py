"""Masking secrets in URLs."""

import pytest

from agent.process.captured import MAX_OUTPUT, Tail
from agent.secrets.in_urls import hide, shown_url, url_secrets


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("http://host:80/path", "http://host:80/path"),
        ("http://[::1]:80", "http://[::1]:80"),
        ("https://user:pass@host/", "https://***@host/"),
        ("https://token@host/", "https://***@host/"),
        ("https://token:@host/", "https://***@host/"),
        ("https://a:b@c@host/", "https://***@host/"),
        ("http://h/?api_key=s3cret&format=json", "http://h/?api_key=***&format=***"),
        ("http://h/?a=b=c&empty=&&=x", "http://h/?a=***&empty=&&=***"),
        ("http://h/?s3cret", "http://h/?***"),
        ("http://h/#s3cret", "http://h/"),
    ],
)
def test_names_are_shown_and_values_are_not(url: str, shown: str) -> None:
    assert shown_url(url) == shown


def test_echoed_secrets_are_hidden_and_ordinary_words_are_not() -> None:
    url = "http://us%40er:pa55word@h/?format=json&api_key=a%2Fb%2Fc&X-Amz-Signature=5166&token=1"
    text = "us@er pa55word json a/b/c a%2Fb%2Fc 5166 1"
    assert hide(text, url_secrets(url)) == "us@er *** json *** *** *** 1"


def test_a_text_that_begins_within_a_secret_does_not_show_its_end() -> None:
    tail = Tail(url_secrets("http://h/?key=0123456789"))
    tail.add(b"key 0123456789 " + bytes(MAX_OUTPUT - 6).replace(b"\0", b"."))
    assert tail.text().startswith("*** .")
    assert tail.captured().endswith(".")


@pytest.mark.parametrize("user", ["t0ken", "t0ken:", "t0ken:x-oauth-basic"])
def test_a_user_without_a_password_is_a_token(user: str) -> None:
    assert list(url_secrets(f"http://{user}@host/")) == ["t0ken"]


def test_a_url_without_secrets_hides_nothing() -> None:
    assert list(url_secrets("http://host/path?format=json&key=")) == []
