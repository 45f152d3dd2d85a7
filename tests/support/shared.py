"""Work that is done once in a run of pytest, by whichever worker first needs its result."""

import fcntl
import pickle

__all__ = ["once"]


def once(tmp_path_factory, name, work):
    """Return the result of `work`, which is called unless another test has used this name.

    The result must be picklable. A worker waits while another does the same work. If `work` raises,
    nothing is stored, so each test that needs it fails with the error.
    """
    folder = tmp_path_factory.getbasetemp()
    if folder.name.startswith("popen-gw"):  # xdist gives each worker a folder within the run's
        folder = folder.parent
    path = folder / f"{name}.pickle"
    with (folder / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not path.exists():
            path.write_bytes(pickle.dumps(work()))
        return pickle.loads(path.read_bytes())  # noqa: S301 - this run wrote it
