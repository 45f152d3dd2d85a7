"""The keys of the agent's configuration files."""

from dataclasses import MISSING
from tempfile import NamedTemporaryFile

from agent.config import layers, serf_files
from agent.config.spellings import SETTINGS
from agent.decode import Body
from agent.model import watches
from tests.support import internals
from tests.support.surface.lines import shown

WATCH_NEEDS = {"key": {"key": "k"}, "keyprefix": {"prefix": "k"}, "service": {"service": "web"}}
URL = "http://127.0.0.1/"


def keys():
    yield from layers.ALL_KEYS
    for key, setting in SETTINGS.items():
        name = key if setting.file else f"-{setting.flag}"
        if setting.file or setting.flag:
            yield f"{name} is {setting.kind.name.lower()}"
            if setting.default is not MISSING:
                yield f"{name} = {shown(setting.default)}"
            if setting.reloadable:
                yield f"{name} reloads"
    for table in (internals.serf_only_keys, internals.serf_shared_keys, internals.serf_added_keys):
        for key in table(serf_files):
            yield f"serf-file {key}"
    yield from _definitions()


def _definitions():
    """Services, watches and the like have no table. Parse samples, and see which keys are read."""
    readers = internals.definition_readers(layers)
    with NamedTemporaryFile("w") as secret:
        secret.write("s" * 32)
        secret.flush()
        samples = _samples(secret.name)
        for key, setting in SETTINGS.items():
            if setting.kind not in readers:
                continue
            for sample in samples[setting.kind.name]:
                body = Body(sample)
                readers[setting.kind](body)
                yield from _keys_read(f"{key}[{sample.get('type', '')}]", body)


def _samples(secret_file):
    scripts = [
        {"type": kind, "args": ["true"], **WATCH_NEEDS.get(kind, {})}
        for kind in (*watches.TYPES, watches.QUERY)
    ]
    over_http = {"type": "event", "handler_type": "http", "http_handler_config": {"path": URL}}
    return {
        "SERVICES": [{"name": "web", "check": {"ttl": "1s"}, "weights": {"passing": 1}}],
        "CHECKS": [{"name": "web", "http": URL, "interval": "10s"}],
        "WATCHES": [*scripts, over_http],
        "RECEIVERS": [{"url": URL}],
        "HTTP_TOKENS": [{"name": "ci", "secret_file": secret_file}],
    }


def _keys_read(owner, body):
    """The parser ignores case and underscores, so these keys have neither."""
    path = internals.body_path(body).lower()
    for key in internals.asked_keys(body):
        yield f"{owner}.{path}{key}"
    for inner in internals.inner_bodies(body):
        yield from _keys_read(owner, inner)
