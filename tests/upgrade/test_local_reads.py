"""A ring that mixes this release with 0.7.0 gives no stale read.

A holder of 0.7.0 distrusts a written key until it gets a notice, which this release no longer sends
for ordinary keys. A holder of this release reads on while the key is written.
"""

from collections import Counter

import pytest

from tests.documents import ROOT
from tests.support import needs
from tests.support.ports import free_addresses
from tests.upgrade.releases import Release
from tests.upgrade.rising_numbers import KINDS, empty_ledger
from tests.upgrade.test_rolling_upgrade import wait_until_all_are_up
from tests.waiting import SECONDS, pass_time, until

pytestmark = [
    needs.linux,
    pytest.mark.chaos,
    pytest.mark.timeout(900),
    pytest.mark.parametrize("old_source", ["39f6115b"], indirect=True),
]

SETTINGS = {"durability": "os", "read_lease": 1.0, "request_timeout": SECONDS}
"""On a busy machine, a shorter lease would seldom be held."""

WRITERS = ["old member", "new member", "old client", "new worker"]
LOCAL_READS = 50
"""Of each member, worker and client, in each phase."""


class MixedRing:
    """Three members, and a worker and a client of each release, which all read all keys."""

    def __init__(self, old, new, third, folder):
        addresses, self.handles = free_addresses(3), {}
        for at, (name, release) in enumerate({"old": old, "new": new, "third": third}.items()):
            self.handles[f"{name} member"] = release.join(
                addresses[at],
                seeds=addresses[: at or 1],
                data_dir=str(folder / name),
                shared=True,
                **SETTINGS,
            )
        self.members = [*self.handles.values()]
        wait_until_all_are_up(self.members)
        until(lambda: not any(it.status()["changes"] for it in self.members), "no partition moves")
        for name, release in {"old": old, "new": new}.items():
            worker = release.join(shared="attach", data_dir=str(folder / name))
            self.handles |= {f"{name} worker": worker, f"{name} client": release.connect(addresses)}
        (ledger := folder / "ledger").write_bytes(empty_ledger(WRITERS))
        for name, handle in self.handles.items():
            handle.start_numbers(str(ledger), WRITERS, name)

    def counts(self, name):
        """Of the calls of one process. Fails at a stale read."""
        counts, stale = self.handles[name].count_numbers()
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
def test_no_read_is_stale(old_release, tmp_path, old_members):
    with Release(ROOT) as new_release:
        third = old_release if old_members == 2 else new_release
        ring = MixedRing(old_release, new_release, third, tmp_path)
        ring.read_locally_while_all_keys_change()
        # The member that is alone with its release, whose worker reads on from its table.
        ring.write_past("old member" if old_members == 1 else "new member")
        ring.read_locally_while_all_keys_change()
        for handle in ring.handles.values():
            handle.stop_numbers()
        for name in ring.handles:
            print(name, dict(ring.counts(name)))  # noqa: T201 (the figures of `pytest -s`)
