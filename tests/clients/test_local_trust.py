"""``http_tokens`` behind genuine proxies on the machine of the agent."""

import shlex
import ssl
import sys

import aiohttp
import pytest

from simulations.local.ports import Ports
from simulations.local.wait import eventually
from tests.support.clients import ours, settings
from tests.support.proxies import haproxy, nginx
from tests.support.tls import Certificates

pytestmark = pytest.mark.system

SECRET = "secret-of-the-ci-job"


async def test_a_reload_closes_every_proxy_and_gives_handlers_the_socket(tmp_path):
    made = Certificates(tmp_path).settings("web")
    (tmp_path / "token").write_text(SECRET)
    rules = 'event "deploy" { policy = "write" }'
    values = {
        "tls": {"https": {"cert_file": made.cert_file, "key_file": made.key_file}},
        "http_tokens": [{"name": "ci", "secret_file": str(tmp_path / "token"), "rules": rules}],
    }
    config = settings(tmp_path, "ci", values)
    done = tmp_path / "done"
    # Without the variable, the command would call the default port.
    handler = f"printenv CONSUL_HTTP_ADDR && {shlex.quote(sys.executable)} -m agent members"
    tls = ssl.create_default_context(cafile=made.ca_file)
    with Ports() as ports:
        http, https = ports.take(), ports.take()
        flags = f"-http-port={http}", f"-https-port={https}", f"-config-file={config}"
        flags += (f"-event-handler=user:deploy={handler} && touch {done}",)
        locations = f"""
            location /plain/ {{ proxy_pass http://127.0.0.1:{http}/; }}
            location /tls/ {{ proxy_pass https://127.0.0.1:{https}/; }}
            location /via/ {{ proxy_pass http://127.0.0.1:{http}/; proxy_set_header Via nginx; }}
        """
        async with (
            ours("one", tmp_path, ports, *flags, fork=False).process as process,
            nginx(tmp_path, locations) as web,
            haproxy(tmp_path, "mode tcp", f"server one 127.0.0.1:{https}") as tunnel,
            aiohttp.ClientSession() as client,
        ):

            async def status(method, url, token=""):
                headers = {"X-Consul-Token": token}
                async with client.request(method, url, headers=headers, ssl=tls) as answer:
                    return answer.status

            await eventually(lambda: "trust_local" in process.tail(100), within=45)
            settings(tmp_path, "ci", values | {"http_config": {"trust_local": False}})
            assert await status("PUT", f"https://{tunnel}/v1/agent/reload") == 200
            await eventually(lambda: "admitted on the HTTPS port" in process.tail(100), within=45)

            paths = (f"http://{web}/{path}" for path in ("plain", "tls", "via"))
            for base in (f"https://{tunnel}", *paths):
                assert await status("PUT", f"{base}/v1/event/fire/deploy") == 403, base
                assert await status("PUT", f"{base}/v1/event/fire/reboot", SECRET) == 403, base
                assert await status("PUT", f"{base}/v1/event/fire/deploy", SECRET) == 200, base
                assert await status("GET", f"{base}/ui") == 200, base
            await eventually(done.exists, within=45, what=process.tail)
