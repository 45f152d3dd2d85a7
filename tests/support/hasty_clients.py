"""Clients on real sockets that end their connection without awaiting an answer.

Connecting, sending and ending never yield. So an agent on the same loop finds the request and the
end of its connection together, as a paused or busy agent does.
"""

import asyncio
import socket
import ssl
import struct
from contextlib import suppress

ENDINGS = ("reset", "close", "half-close")


def head(target, body=b"", *, method="PUT", **headers):
    """Return the head of an HTTP request. Underscores in the headers' names become dashes."""
    framing = {} if "Transfer_Encoding" in headers else {"Content-Length": len(body)}
    lines = {"Host": "localhost"} | framing | headers
    text = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in lines.items())
    return f"{method} {target} HTTP/1.1\r\n{text}\r\n".encode()


class HastyClient:
    """One connection to a port of loopback, or to a Unix socket's path."""

    def __init__(self, port, *, source="127.0.0.1"):
        if isinstance(port, int):
            self.sock = socket.socket()
            if not source.startswith("127."):  # another machine's; this needs a network of our own
                self.sock.setsockopt(socket.IPPROTO_IP, socket.IP_TRANSPARENT, 1)
            self.sock.bind((source, 0))
            self.sock.connect(("127.0.0.1", port))
            self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        else:
            self.sock = socket.socket(socket.AF_UNIX)
            self.sock.connect(str(port))
        self.sock.setblocking(False)
        self._tls = None
        self._received, self._to_send = ssl.MemoryBIO(), ssl.MemoryBIO()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.sock.close()

    def say_hello(self, context):
        """Send the first message of a TLS handshake, which is all that needs no answer."""
        self._tls = context.wrap_bio(self._received, self._to_send, server_hostname="localhost")
        with suppress(ssl.SSLWantReadError):
            self._tls.do_handshake()
        self.sock.sendall(self._to_send.read())

    async def shake_hands(self, context):
        """Begin TLS. The handshake's last message goes out with the first `send`."""
        self.say_hello(context)
        await self._when_ready(self._tls.do_handshake)

    def send(self, data):
        if self._tls is not None:
            self._tls.write(data)
            data = self._to_send.read()
        self.sock.sendall(data)

    async def receive(self):
        """Return the next bytes, or none once the agent has closed."""
        if self._tls is None:
            return await self._receive_raw()
        return await self._when_ready(self._tls.read)

    def end(self, how):
        """End in one of `ENDINGS`. A half-closed socket stays open until the block ends."""
        if how == "reset":
            self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.sock.close()
            return
        with suppress(OSError):  # the agent may have closed first; an SSLError is one too
            if self._tls is not None:
                with suppress(ssl.SSLError):
                    self._tls.unwrap()
                self.sock.sendall(self._to_send.read())
        with suppress(OSError):
            self.sock.shutdown(socket.SHUT_WR)
        if how == "close":
            self.sock.close()

    async def _receive_raw(self):
        async with asyncio.timeout(10):
            return await asyncio.get_running_loop().sock_recv(self.sock, 65536)

    async def _when_ready(self, step):
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                self.sock.sendall(self._to_send.read())
                if data := await self._receive_raw():
                    self._received.write(data)
                else:
                    self._received.write_eof()
