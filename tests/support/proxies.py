"""Genuine reverse proxies on loopback. Each is one process, which needs no root."""

import socket
from contextlib import asynccontextmanager

from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.prerequisites import require

_NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    {http}
    server {{
        listen 127.0.0.1:{port} {listen};
        {server}
    }}
}}
"""
_HAPROXY = """
global
    maxconn 100
defaults
    timeout connect 30s
    timeout client 60s
    timeout server 60s
listen agents
    bind 127.0.0.1:{port}
    {lines}
"""


@asynccontextmanager
async def nginx(folder, server, *, http="", listen=""):
    """Yield the host:port of nginx. The texts go into the blocks and the directive of their names."""
    with Ports() as ports:
        port = ports.take()
        path = folder / f"nginx-{port}.conf"
        path.write_text(_NGINX.format(port=port, server=server, http=http, listen=listen))
        command = [require("nginx"), "-e", "stderr", "-p", str(folder), "-c", str(path)]
        async with Process("nginx", command, log=path.with_suffix(".log")) as process:
            yield await _listening(process, port)


@asynccontextmanager
async def haproxy(folder, *lines):
    """Yield the host:port of HAProxy, with these lines in its one `listen` section."""
    with Ports() as ports:
        port = ports.take()
        path = folder / f"haproxy-{port}.conf"
        path.write_text(_HAPROXY.format(port=port, lines="\n    ".join(lines)))
        command = [require("haproxy"), "-db", "-f", str(path)]
        async with Process("haproxy", command, log=path.with_suffix(".log")) as process:
            yield await _listening(process, port)


async def _listening(process, port):
    def accepts():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    await eventually(accepts, within=30, what=lambda: f"the proxy{process.tail()}")
    return f"127.0.0.1:{port}"
