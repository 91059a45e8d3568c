"""``python -m tests.api.counter_size [CRASHES [SECONDS]]``: the size of a busy counter's record,
while the three members of a simulated ring crash in turn, one every few seconds."""

import sys

from dynamokv.testing.ring import Ring
from tests.support.handles import runtime_of, scope_of


def stored(node, key="k"):
    """This member's record of a counter of the bucket "c"."""
    state = runtime_of(node).state
    return state.store.peek(state.ring.locate(scope_of(node.counters("c")).name(key))[0]) or b""


def sizes(crashes=2000, seconds=6, **settings):
    """The bytes of the record at its largest, after the last crash, and two minutes later."""
    with Ring(3, partitions=8, **settings) as ring:
        found = []
        for step in range(crashes + 120 // seconds):
            if step < crashes:
                ring.crash(step % 3)
                ring.restart(step % 3)
            for node in ring:
                node.counters("c").incr("k")
            ring.advance(seconds)
            found.append(len(stored(ring[0])))
        assert ring[0].counters("c").get("k") == 3 * len(found)
        return max(found), found[crashes - 1], found[-1]


if __name__ == "__main__":
    text = "{} bytes at most, {} after the last crash, {} two minutes later\n"
    sys.stdout.write(text.format(*sizes(*map(int, sys.argv[1:]))))
