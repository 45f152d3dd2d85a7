"""Runs cases as plans on the agents' own sockets.

Such plans may not have programs, because a program's traffic is not cut. So this runner puts each
probe behind the wall of its node, with the agent's hooks, and lifts that one refusal.
"""

import runpy
import sys
import threading
from pathlib import Path

from simulations.local.walled import Wall, hook_sockets
from tests import ROOT
from tests.simulations.injectors import probe

_LAUNCH = f"""
import os, sys
sys.path.insert(0, {str(ROOT)!r})
from tests.simulations.injectors.own_sockets import run_probe
run_probe(sys.argv[1], os.environ["GOSSIP_NODE"])
"""
PROBE = [sys.executable, "-c", _LAUNCH]


def run_probe(folder, name):
    wall = Wall(Path(folder, "cuts"), name)
    hook_sockets(wall)
    threading.Thread(target=wall.follow, daemon=True).start()
    runpy.run_path(probe.__file__, run_name="__main__")


def admit_probes(folder):
    """Prepare this process to run a plan whose probes are in `folder`."""
    # A probe starts faster without these.
    from simulations.cluster import experiment, mechanism  # noqa: PLC0415
    from simulations.local.walls import Walls  # noqa: PLC0415

    walls = Walls(folder / "cuts")

    class PoolWithProbes(experiment.Pool):
        async def start_program(self, host, name):
            walls.admit(host.name, [host.programs[name].port])
            await super().start_program(host, name)

    experiment.Walls = lambda _folder: walls
    experiment.Pool = PoolWithProbes
    mechanism.beyond_own_sockets = lambda _plan: ""
