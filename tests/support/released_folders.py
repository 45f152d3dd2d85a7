"""Folders that ``gossip simulate`` of 0.9.3 (commit 0b730347) wrote.

    demo               agents -n 3 --exit --keep DIR
    demo-datacenters   agents -n 1 --datacenters 2 --exit --keep DIR
    run                run --out DIR: three nodes and an event
    cluster            cluster --out DIR: three nodes with the program ``app``, an event and a kill

They are complete. The only edit is in the agents' logs of ``cluster``, where ``/scratch`` replaces
the temporary folder of the sockets.
"""

import tarfile

from tests import ROOT

ARCHIVES = ROOT / "tests/data/folders-0.9.3"


def unpack(name, folder):
    """Put the content of a stored folder into `folder`, and return `folder`."""
    with tarfile.open(ARCHIVES / f"{name}.tar.gz") as archive:
        archive.extractall(folder, filter="fully_trusted")  # noqa: S202 - ours; other filters change modes
    return folder
