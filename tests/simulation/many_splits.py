"""Measure the context of a busy key while nine members are split six to three, again and again.

    python -m tests.simulation.many_splits [SPLITS] [--absent]

All owners are on one side, so each split adds the actor of a fallback member to the context, until
a floor replaces it. Settings are the defaults, but for a single partition.
"""

from __future__ import annotations

import argparse
import sys
from typing import Final, NamedTuple

from dynamokv import limits
from dynamokv.records.context import NOTHING_SEEN, context_in, token_of
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from dynamokv.wire import messages as m

NAME: Final = name_of(b"", b"busy")
LEVEL: Final = Consistency.SLOPPY_QUORUM
CONTEXT_BYTES_MAX: Final = 200

PHASE_SECONDS: Final = 0.1
"""Of a split, and of the time until the next."""


class ContextSizes(NamedTuple):
    """The largest and the last context that a read has returned, and the actors in all of them."""

    peak_bytes: int
    final_bytes: int
    actors: int


def update(cluster, at):
    """Read the key and write it. Returns the context of the read."""
    read = cluster.ask(at, m.GetRequest(0, 0, 5_000, LEVEL, True, [NAME]))
    context = token_of(read.records[0], read.seals[0]) if type(read) is m.GetDone else NOTHING_SEEN
    put = m.PutRequest(0, 0, 5_000, LEVEL, True, False, 0, [NAME], [b"value"], [context])
    done = cluster.ask(at, put)
    assert type(done) is m.PutDone, done
    assert not any(done.errors), done
    return context


def play(splits, *, absent=False, grace=limits.TOMBSTONE_GRACE_SECONDS):
    """``absent``: a tenth member is down during all splits, which holds back every floor."""
    cluster = Cluster(memory=True)
    members = cluster.ring(9 + absent, partitions=1, tombstone_grace=grace)
    others = [it for it in members if not it.state.ring.owns(NAME)]
    down = cluster.stop(others.pop()) if absent else None
    members, random, contexts = [it for it in members if it.alive], cluster.random, []
    for _ in range(splits):
        three = random.sample(others, 3)
        sides = three, [it for it in members if it not in three]
        cluster.network.partition(*([it.address for it in side] for side in sides))
        cluster.run(PHASE_SECONDS)
        contexts += [update(cluster, random.choice(side)) for side in sides]
        cluster.network.heal()
        cluster.run(PHASE_SECONDS)
    if down:
        cluster.start(down)
    for _ in range(10):
        contexts.append(update(cluster, random.choice(members)))
        cluster.run(grace / 3)
    actors = set().union(*map(context_in, contexts))
    return ContextSizes(max(map(len, contexts)), len(contexts[-1]), len(actors))


def main(arguments):
    """The exit code: 0 if the context is short in the end."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("splits", nargs="?", type=int, default=1_000)
    parser.add_argument("--absent", action="store_true", help="a member is down meanwhile")
    options = parser.parse_args(arguments)
    sizes = play(options.splits, absent=options.absent)
    sys.stdout.write(
        f"{options.splits:,} splits, {sizes.actors:,} actors: the context has "
        f"{sizes.peak_bytes:,} bytes at its peak, and {sizes.final_bytes:,} in the end\n"
    )
    return int(sizes.final_bytes >= CONTEXT_BYTES_MAX)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
