"""What becomes of a member at Ctrl-C, and of its port in a child process."""

import signal

import pytest

from gossip import Config, MemberFailed, MemberLeft, SyncCluster
from tests.gossip.driver.test_exit import program
from tests.support.driver import address

pytestmark = pytest.mark.slow

WAITING = {
    "Cluster": """
        async def main():
            async with Cluster(CONFIG, seeds=[SEED]):
                print("joined", flush=True)
                await asyncio.Event().wait()
        asyncio.run(main())
    """,
    "SyncCluster that stays open": """
        SyncCluster(CONFIG, seeds=[SEED]).start()
        print("joined", flush=True)
        while True:
            threading.Event().wait(0.1)
    """,
}
HEARS_CTRL_C = """
        import signal
        signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
"""


@pytest.mark.parametrize("kind", WAITING)
def test_a_member_with_seeds_leaves_at_ctrl_c(kind):
    with SyncCluster(Config.lan("seed", bind="127.0.0.1", port=0)) as seed:
        departures = seed.subscribe(kinds=(MemberLeft, MemberFailed))
        with program(HEARS_CTRL_C + WAITING[kind].replace("SEED", repr(address(seed)))) as process:
            assert process.stdout.readline() == "joined\n"
            process.send_signal(signal.SIGINT)

            assert isinstance(departures.get(timeout=30), MemberLeft)


def test_only_a_child_of_multiprocessing_gives_up_the_port(ports, tmp_path):
    text = f"""
        from concurrent.futures import ProcessPoolExecutor

        config = CONFIG.replace(port={ports.take()})
        files = dict(snapshot="{tmp_path}/snapshot", event_log="{tmp_path}/log")

        async def restart(**files):
            try:
                async with Cluster(config, **files):
                    print("free")
            except OSError:
                print("taken")

        async def main():
            loop = asyncio.get_running_loop()
            with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
                async with Cluster(config, **files) as cluster:
                    await loop.run_in_executor(pool, os.getpid)
                    print(await cluster.join([f"127.0.0.1:{{config.port}}"]))
                await restart(**files)
            async with Cluster(config):
                if not os.fork():
                    os.read(INPUT, 1)
                    os._exit(0)
            await restart()
            print("end", flush=True)
            os.wait()

        asyncio.run(main())
    """
    with program(text) as process:
        lines = [process.stdout.readline().strip() for _ in range(4)]
        _, errors = process.communicate("\n")

    assert lines == ["1", "free", "taken", "end"], errors
