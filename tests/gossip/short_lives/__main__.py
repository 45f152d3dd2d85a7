"""``python -m tests.gossip.short_lives FIRST LAST`` plays these seeds, and prints each fault."""

import sys
from collections import Counter

from tests.gossip.short_lives.draw import draw
from tests.gossip.short_lives.play import play


def search(first, last):
    totals, kinds = Counter(), Counter()
    for seed in range(first, last + 1):
        story = draw(seed)
        faults, lives = play(story)
        totals.update(
            seeds=1,
            jobs=len(story.jobs),
            promises=sum(len(life.promises) for life in lives),
            warned=sum(bool(life.warnings) for life in lives),
        )
        kinds.update({fault.partition(":")[0] for fault in faults})
        if faults:
            print(f"seed {seed}: {story}", *faults, sep="\n    ", flush=True)
    print(f"{dict(totals)}\nseeds with faults: {dict(kinds)}")
    return 1 if kinds else 0


if __name__ == "__main__":
    sys.exit(search(*map(int, sys.argv[1:])))
