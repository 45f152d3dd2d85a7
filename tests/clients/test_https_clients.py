"""Genuine clients, our command and a handler, at an agent process that serves only HTTPS."""

import asyncio
import os
import shlex
import sys

import consul
import pytest

from simulations.local.ports import Ports
from simulations.local.wait import eventually
from tests.page.test_browser import card, fire, open_events
from tests.support.browser import chromium, shows
from tests.support.clients import ours, settings
from tests.support.prerequisites import require, require_program
from tests.support.processes import output_of
from tests.support.tls import Certificates

pytestmark = pytest.mark.system

GOSSIP = f"{shlex.quote(sys.executable)} -m agent"


@pytest.mark.promise("Only the agent's user can open the socket for handlers.")
async def test_every_client_works_over_https(tmp_path):
    genuine = shlex.quote(require("consul"))
    require_program("curl")
    made = Certificates(tmp_path).settings("web")
    files = {"ca_file": made.ca_file, "cert_file": made.cert_file, "key_file": made.key_file}
    config = settings(tmp_path, "https", {"tls": {"https": files}})
    noted = tmp_path / "address"
    # Without the variable, the commands would call the default port.
    handler = f"printenv CONSUL_HTTP_ADDR >{noted} && {GOSSIP} members && {genuine} members"

    with Ports() as ports:
        port = ports.take()
        url = f"https://127.0.0.1:{port}"
        env = os.environ | {"CONSUL_HTTP_ADDR": url, "CONSUL_CACERT": made.ca_file}
        flags = "-http-port=-1", f"-https-port={port}", f"-config-file={config}"
        agent = ours(
            "one", tmp_path, ports, *flags, f"-event-handler=user:deploy={handler}", fork=False
        )

        async def run(command, status=0):
            process = await asyncio.create_subprocess_shell(
                command, env=env, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
            )
            output = await output_of(process, 60)
            assert process.returncode == status, output
            return output

        async with agent.process as process:
            banner = f"127.0.0.1 (HTTP: -1, HTTPS: {port},"
            await eventually(lambda: banner in process.tail(100), within=45, what=process.tail)

            async with chromium() as browser:
                page = await browser.new_page(ignore_https_errors=True)  # it takes no CA file
                await open_events(page, f"{url}/ui")
                await shows(page, "h1", "one is the only member")
                await fire(page, "deploy")
                await shows(page, card(1), "1 handled")
                await shows(page, "#feed", "deploy")
            socket = tmp_path / noted.read_text().strip().removeprefix("unix://")
            assert socket.stat().st_mode & 0o777 == 0o600

            settings(tmp_path, "https", {"tls": {"https": files | {"verify_incoming": True}}})
            await run(f"{genuine} reload")
            assert "needs -client-cert" in await run(f"{GOSSIP} members", status=1)
            env |= {"CONSUL_CLIENT_CERT": made.cert_file, "CONSUL_CLIENT_KEY": made.key_file}
            assert "1 handled" in await run(f"{GOSSIP} event -handled -wait=45s deploy")
            await run(f"{genuine} event -name=consul")
            await run(
                "curl -fsS --noproxy '*' --cacert $CONSUL_CACERT --cert $CONSUL_CLIENT_CERT"
                f" --key $CONSUL_CLIENT_KEY -X PUT {url}/v1/event/fire/curl"
            )
            own = made.cert_file, made.key_file
            client = consul.Consul("127.0.0.1", port, scheme="https", verify=made.ca_file, cert=own)
            with client.http.session:
                client.event.fire("python")
                names = ["deploy", "deploy", "consul", "curl", "python"]
                await eventually(
                    lambda: [one["Name"] for one in client.event.list()[1]] == names,
                    within=30,
                    what=process.tail,
                )
            assert await process.stop(30) == 0
            assert not socket.exists()
