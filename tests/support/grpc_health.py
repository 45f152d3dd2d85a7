"""The reference gRPC health server, run as a program because its threads disturb forks.

The arguments are a certificate and its key. It prints its plain port and its TLS port, and serves
until standard input ends.
"""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from grpc_health.v1 import health, health_pb2_grpc

if __name__ == "__main__":
    servicer = health.HealthServicer()
    servicer.set("pkg.Up/v1", "SERVING")
    servicer.set("down", "NOT_SERVING")
    server = grpc.server(ThreadPoolExecutor(2))
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    certificate, key = (Path(name).read_bytes() for name in sys.argv[1:])
    credentials = grpc.ssl_server_credentials([(key, certificate)])
    ports = (
        server.add_insecure_port("127.0.0.1:0"),
        server.add_secure_port("127.0.0.1:0", credentials),
    )
    server.start()
    print(*ports, flush=True)
    sys.stdin.read()
    server.stop(None).wait()
