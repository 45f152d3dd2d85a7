"""``python -m tests.gossip.outages FIRST LAST`` plays these seeds, and prints each fault."""

import sys
from collections import Counter

from tests.gossip.outages.draw import draw
from tests.gossip.outages.play import play


def search(first, last):
    slowest, kinds = Counter(), Counter()
    for seed in range(first, last + 1):
        story = draw(seed)
        faults, seconds = play(story)
        slowest[story.operation] = max(slowest[story.operation], round(seconds, 2))
        kinds.update({fault.partition(":")[0] for fault in faults})
        if faults:
            print(f"seed {seed}: {story}", *faults, sep="\n    ", flush=True)
    print(f"slowest seconds: {dict(slowest)}\nseeds with faults: {dict(kinds)}")
    return 1 if kinds else 0


if __name__ == "__main__":
    sys.exit(search(*map(int, sys.argv[1:])))
