"""The program that hands one message to Apprise. It reads a JSON job, and prints a JSON result.

Apprise runs in a process of its own for three reasons. Its threads cannot be stopped at a deadline.
It takes some 40 MB. And it logs parts of URLs even in warnings, such as an ntfy topic, so its log
must never reach ours. This file imports nothing of the agent.

    job      url, and to send: title, body, type. Without a body, the URL is only checked
    result   error (fixed words, empty for a success), status (of HTTP, or 0), answer (untrusted),
             partial (true if some recipients have the message)
"""

import io
import json
import logging
import os
import re
import ssl
import sys
from typing import Any
from urllib.parse import urlsplit

__all__ = ["COMMAND", "NOT_INSTALLED"]

COMMAND = (sys.executable, "-P", __file__)
NOT_INSTALLED = "other services need Apprise"
INVALID = "Apprise knows no such service, or a part of the URL is missing"
BAD_RECIPIENT = "Apprise would skip a part of the URL, such as a malformed recipient"
PARTIAL = "only some of the recipients got it"
_CAUSES = {
    "ProxyError|SOCKS": "the proxy did not pass the request on",
    "CERTIFICATE_VERIFY_FAILED": "tls: the certificate is not trusted",
    "SSL|STARTTLS": "tls: the handshake failed",
    "Connection refused": "connection refused",
    "not known|name resolution|No address": "lookup: no such host",
    "unreachable|No route": "no route to the host",
    "timed out": "timed out",
    r"\(53[045],|AUTH": "the mail server refused the login",
    r"\([45]\d\d, b": "the mail server refused the message",
    "There are no .* to notify": "the URL names no valid recipient",
}
"""Our words for what Apprise logs. It reports a cause nowhere else."""
_ANSWER = "Response Details:"


def _run(job: dict[str, str]) -> dict[str, Any]:
    try:
        import apprise  # noqa: PLC0415 - only in the child
    except ImportError:
        return {"error": NOT_INSTALLED}
    warnings = io.StringIO()
    logging.getLogger(apprise.LOGGER_NAME).addHandler(logging.StreamHandler(warnings))
    service = apprise.Apprise.instantiate(job["url"])
    if service is None:
        return {"error": INVALID}
    if "invalid" in warnings.getvalue():
        return {"error": BAD_RECIPIENT}
    if "body" not in job:
        return {"error": ""}
    if ca_file := ssl.get_default_verify_paths().cafile:  # requests has its own list otherwise
        os.environ.setdefault("REQUESTS_CA_BUNDLE", ca_file)
    if not re.search(r"[?&;]redirect=", job["url"], re.IGNORECASE):  # Apprise's own option
        _limit_redirects()
    logging.getLogger(apprise.LOGGER_NAME).setLevel(logging.DEBUG)
    result = apprise.Apprise(service).notify(
        job["body"],
        job["title"],
        job["type"],
        body_format=apprise.NotifyFormat.TEXT,  # or a mail would take names for HTML
        log_level=logging.DEBUG,
    )
    if result:
        return {"error": ""}
    return _failure([entry.message for entry in result.logs() if "Payload" not in entry.message])


def _limit_redirects() -> None:
    """Follow a redirect only if it takes the whole message to a service that has moved.

    Others turn a POST into a GET without a body, or lead to a login page, whose 200 would count as
    a delivery. Apprise can only turn off all of them, which would silence receivers that work.
    """
    import requests  # noqa: PLC0415 - only in the child; Apprise sends with it

    target_of = requests.Session.get_redirect_target

    def moved_to(session: requests.Session, response: requests.Response) -> str | None:
        target: str | None = target_of(session, response)
        if target is None or response.status_code == 308:  # permanent, and keeps the body
            return target
        old, new = urlsplit(response.url), urlsplit(target)
        is_same = (old.path.rstrip("/"), old.query) == (new.path.rstrip("/"), new.query)
        keeps_message = response.status_code == 307 or response.request.method == "GET"
        return target if is_same and keeps_message else None

    requests.Session.get_redirect_target = moved_to  # type: ignore[method-assign,assignment]


def _failure(lines: list[str]) -> dict[str, Any]:
    # Apprise names a refused recipient only if the mail server took the mail for another.
    if any(line.startswith(("Sent ", "SMTP recipient ")) for line in lines):
        return {"error": PARTIAL, "partial": True}
    log = "\n".join(lines)
    if status := re.search(r"error=(\d{3})", log):
        answer = next(
            (line.removeprefix(_ANSWER) for line in lines if line.startswith(_ANSWER)), ""
        )
        answer = re.sub(r"^b(['\"])(.*)\1$", r"\2", answer.strip())
        return {"error": f"HTTP {status[1]}", "status": int(status[1]), "answer": answer[:600]}
    causes = (cause for pattern, cause in _CAUSES.items() if re.search(pattern, log))
    return {
        "error": next(causes, "Apprise could not deliver it; `apprise -vv -b test URL` says why")
    }


def _verify_like_the_agent() -> None:
    """Apply the rules of `agent.net.tls` to all connections, since Apprise accepts no context."""
    original = ssl.SSLContext.wrap_socket

    def wrap_socket(context: ssl.SSLContext, *args: Any, **options: Any) -> ssl.SSLSocket:
        context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
        if name := options.get("server_hostname"):
            options["server_hostname"] = name.removesuffix(".") or name
        return original(context, *args, **options)

    ssl.SSLContext.wrap_socket = wrap_socket  # type: ignore[method-assign, assignment]


if __name__ == "__main__":
    _verify_like_the_agent()
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())  # a warning may quote the URL
    json.dump(_run(json.load(sys.stdin)), sys.stdout)
