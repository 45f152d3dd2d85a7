"""The HTTP API over TLS."""

from pathlib import Path

from simulations.bench.features.agents import Api, certificates, start
from simulations.bench.features.gaps import Job
from simulations.bench.features.keys import FIRST_KEY, time_keys
lazy from simulations.bench.features.trial import Trial

__all__ = ["measure"]


async def measure(trial: Trial) -> None:
    """Time requests on kept connections, and a request on a new one."""
    port, files = trial.ports.take(), certificates(trial.folder)
    server = await start(trial, "server", {"ports": {"https": port}, **files})
    server.add_https(port, Path(files["ca_file"]))
    if (https := server.https) is None:
        raise RuntimeError("the server has no HTTPS port")
    keys = await time_keys(trial, await Api.open(trial, https), server.cpu)

    async def connect_and_read() -> None:
        async with https.connected(1) as (client,):
            await Api(https, client).call("GET", f"/v1/kv/{FIRST_KEY}", has=FIRST_KEY)

    await trial.time("connect and read a key", Job.CONSTANT, keys, connect_and_read, cpu=server.cpu)
