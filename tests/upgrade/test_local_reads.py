"""A ring that mixes this release with the previous one gives no stale read."""

from collections import Counter

import pytest

from tests.support import needs
from tests.upgrade.programs.rising_numbers import KINDS, RisingNumbers, empty_ledger
from tests.upgrade.rings import Ring
from tests.waiting import SECONDS, pass_time, until

pytestmark = [needs.linux, pytest.mark.chaos, pytest.mark.timeout(900)]

SETTINGS = {"shared": True, "read_lease": 1.0, "request_timeout": SECONDS}
"""On a busy machine, a shorter lease would seldom be held."""

WRITERS = ["old member", "new member", "old client", "new worker"]
LOCAL_READS = 50
"""Of each member, worker and client, in each phase."""


class MixedRing:
    """Three members, and a worker and a client of each release, which all read all keys."""

    def __init__(self, old, new, third, folder):
        ring, self.handles = Ring(folder, **SETTINGS), {}
        for at, (name, release) in enumerate({"old": old, "new": new, "third": third}.items()):
            self.handles[f"{name} member"] = ring.start(release, at)
        ring.settle()
        for at, (name, release) in enumerate({"old": old, "new": new}.items()):
            worker = ring.attach(release, at)
            client = release.connect(ring.seeds)
            self.handles |= {f"{name} worker": worker, f"{name} client": client}
        (ledger := folder / "ledger").write_bytes(empty_ledger(WRITERS))
        self.callers = {name: it.run(RisingNumbers) for name, it in self.handles.items()}
        for name, callers in self.callers.items():
            callers.start(str(ledger), WRITERS, name)

    def counts(self, name):
        """Of the calls of one process. Fails at a stale read."""
        counts, stale = self.callers[name].counts()
        assert not stale, f"the {name} has read (kind, pace, writer, found, acknowledged): {stale}"
        counts, (release, role) = Counter(counts), name.split()
        counts["local"] = counts.pop("table hits")
        if role != "worker":
            counts["local"] = self.handles[name].status()["local_reads"]["hits"]
        if role == "member" and release != "third":
            counts["local"] -= self.counts(f"{release} worker")["local"]
        return counts

    def go_on(self, names, goal):
        """Wait until each of these processes has added so much to its counts."""
        goals = {name: self.counts(name) + goal(name) for name in names}
        for name, wanted in goals.items():

            def has_arrived(name=name, wanted=wanted):
                pass_time(0.1)  # a question takes the process from its calls
                return self.counts(name) >= wanted

            until(has_arrived, f"the {name} has {wanted}", 9 * SECONDS)

    def read_locally_while_all_keys_change(self):
        """A client's local reads are those of its loans. Then each key is written once more."""
        self.go_on(self.handles, lambda _: Counter(local=LOCAL_READS))
        self.go_on(WRITERS, lambda _: Counter({"seldom writes": len(KINDS)}))

    def write_past(self, name):
        """Freeze a member until the others have outwaited its lease, and have written on."""
        with self.handles[name].frozen():
            others = {"old member", "new member"} - {name}
            self.go_on(others, lambda _: Counter(writes=2 * len(KINDS)))


@pytest.mark.parametrize("old_members", [1, 2])
def test_no_read_is_stale(old, new, tmp_path, old_members):
    ring = MixedRing(old, new, old if old_members == 2 else new, tmp_path)
    ring.read_locally_while_all_keys_change()
    # The member that is alone with its release, whose worker reads on from its table.
    ring.write_past("old member" if old_members == 1 else "new member")
    ring.read_locally_while_all_keys_change()
    for callers in ring.callers.values():
        callers.stop()
    for name in ring.handles:
        print(name, dict(ring.counts(name)))  # noqa: T201 (the figures of `pytest -s`)
