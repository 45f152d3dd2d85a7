"""The generator of random steps, for campaigns and for `simulations.plans.chaos`."""

# ruff: noqa: D102 - each method is named after its action

lazy import random

from simulations.plans.steps import Step

__all__ = ["MEAN_GAP", "Maker"]

MEAN_GAP = 6.0
"""Mean seconds between two steps."""


class Maker:
    """Draws one step of each kind."""

    @staticmethod
    def some(rng: random.Random, nodes: int) -> str:
        return f"random:{max(1, min(nodes, round(rng.paretovariate(1.5))))}"

    @staticmethod
    def loss(rng: random.Random, at: float, nodes: int, _reclaim: bool) -> Step:  # noqa: FBT001
        who = Maker.some(rng, nodes) if rng.random() < 0.4 else ""
        rate, seconds = rng.choice((0.05, 0.2, 0.5)), rng.uniform(1, 40)
        return Step(at=at, do="loss", nodes=who, rate=rate, seconds=seconds)

    @staticmethod
    def duplicate(rng: random.Random, at: float, _n: int, _r: bool) -> Step:  # noqa: FBT001
        return Step(at=at, do="duplicate", rate=rng.choice((0.1, 0.5)), seconds=rng.uniform(5, 60))

    @staticmethod
    def reorder(rng: random.Random, at: float, _n: int, _r: bool) -> Step:  # noqa: FBT001
        delay = rng.choice((0.05, 1.0, 20.0))
        return Step(at=at, do="reorder", rate=0.2, delay=delay, seconds=rng.uniform(5, 60))

    @staticmethod
    def delay(rng: random.Random, at: float, _n: int, _r: bool) -> Step:  # noqa: FBT001
        delay, jitter = rng.choice((0.005, 0.1, 0.4)), rng.choice((0.001, 0.05, 0.5))
        return Step(at=at, do="delay", delay=delay, jitter=jitter, seconds=rng.uniform(5, 40))

    @staticmethod
    def cut(rng: random.Random, at: float, nodes: int, _r: bool) -> Step:  # noqa: FBT001
        some, others = Maker.some(rng, nodes), Maker.some(rng, nodes)
        return Step(
            at=at,
            do="cut",
            nodes=some,
            to=rng.choice(("all", others)),
            udp_only=rng.random() < 0.3,
            seconds=rng.uniform(1, 60),
        )

    @staticmethod
    def partition(rng: random.Random, at: float, nodes: int, _r: bool) -> Step:  # noqa: FBT001
        half = f"random:{max(1, nodes // 2)}"
        some = rng.choice((half, Maker.some(rng, nodes)))
        return Step(at=at, do="partition", nodes=some, seconds=rng.choice((3.0, 20.0, 90.0)))

    @staticmethod
    def kill(rng: random.Random, at: float, nodes: int, _r: bool) -> Step:  # noqa: FBT001
        return Step(at=at, do="kill", nodes=Maker.some(rng, nodes), machine=rng.random() < 0.3)

    @staticmethod
    def restart(rng: random.Random, at: float, nodes: int, reclaim: bool) -> Step:  # noqa: FBT001
        who = rng.choice((f"dead:{nodes}", "dead:1", "random:1"))
        moves = reclaim and rng.random() < 0.2
        with_memory = rng.random() < 0.5
        return Step(at=at, do="restart", nodes=who, with_memory=with_memory, new_address=moves)

    @staticmethod
    def leave(rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        return Step(at=at, do="leave", nodes=rng.choice(("random:1", "random:1", "random:2")))

    @staticmethod
    def join(rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        if rng.random() < 0.5:
            return Step(at=at, do="join", nodes=f"late-{rng.randrange(100):02}")
        return Step(at=at, do="join", nodes="node-000", to="random:1")

    @staticmethod
    def pause(rng: random.Random, at: float, nodes: int, _r: bool) -> Step:  # noqa: FBT001
        seconds = rng.choice((0.3, 2.0, 8.0, 45.0)) * rng.uniform(0.5, 1.5)
        return Step(at=at, do="pause", nodes=Maker.some(rng, nodes), seconds=seconds)

    @staticmethod
    def slow(rng: random.Random, at: float, nodes: int, _r: bool) -> Step:  # noqa: FBT001
        delay = rng.choice((0.005, 0.05, 0.5))
        some = Maker.some(rng, nodes)
        return Step(at=at, do="slow", nodes=some, delay=delay, seconds=rng.uniform(5, 40))

    @staticmethod
    def jump(rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        return Step(at=at, do="jump", nodes="random:1", seconds=rng.choice((0.5, 30.0, 4000.0)))

    @staticmethod
    def fire(rng: random.Random, at: float, nodes: int, _r: bool) -> Step:  # noqa: FBT001
        some, payload = Maker.some(rng, nodes), f"{rng.getrandbits(64):x}"
        return Step(at=at, do="fire", nodes=some, payload=payload, count=rng.choice((1, 1, 20)))

    @staticmethod
    def tags(rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        tags = {"v": str(rng.randrange(1000)), "x": "y" * rng.choice((1, 100, 600))}
        return Step(at=at, do="tags", nodes="random:1", tags=tags)

    @staticmethod
    def force_leave(rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        to = rng.choice(("dead:1", "dead:1", "random:1"))
        return Step(at=at, do="force_leave", nodes="random:1", to=to, prune=rng.random() < 0.2)

    @staticmethod
    def ask(rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        return Step(at=at, do="ask", nodes="random:1", payload=f"{rng.getrandbits(32):x}")

    @staticmethod
    def disk_full(rng: random.Random, at: float, nodes: int, _r: bool) -> Step:  # noqa: FBT001
        some = Maker.some(rng, nodes)
        return Step(at=at, do="disk_full", nodes=some, seconds=rng.uniform(1, 60))

    @staticmethod
    def disk_damage(rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        return Step(at=at, do="disk_damage", nodes=rng.choice(("dead:1", "random:1")))

    @staticmethod
    def rotate_key(_rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        return Step(at=at, do="rotate_key")

    @staticmethod
    def plaintext(rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        return Step(at=at, do="plaintext", nodes="random:1", count=rng.choice((1, 10)))

    @staticmethod
    def poison(rng: random.Random, at: float, _nodes: int, _r: bool) -> Step:  # noqa: FBT001
        return Step(at=at, do="poison", nodes="random:1", seconds=rng.uniform(5, 30))
