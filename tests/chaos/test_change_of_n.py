"""A ring of six goes from three copies to six and back, under load, and gives no wrong answer.

``pytest -s -m chaos tests/chaos/test_change_of_n.py`` prints the counts of each run.
"""

import random
import re
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Final

import pytest

import dynamokv
from tests.chaos.ring import Ring, assert_no_internal_errors
from tests.chaos.scribe import EMPTY_LEDGER, MEMBERS, main
from tests.support.soak import SOAK
from tests.waiting import SECONDS, pass_time, until

COLD: Final = {f"cold {number}": f"{number:0500}" for number in range(600)}
"""Written once and not read during a change, so only a move can bring them to a new owner."""

CHANGE_SECONDS: Final = 120.0
CALLS: Final = 60
"""Of each member, before and after each change."""


@pytest.mark.chaos
@pytest.mark.timeout(400)
@pytest.mark.parametrize("seed", range(SOAK))
@pytest.mark.parametrize("kills", [False, True], ids=["no kill", "a kill each way"])
def test_six_members_go_from_three_copies_to_six_and_back(tmp_path, kills, seed):
    with Ring(tmp_path, MEMBERS, main=main, partitions=32) as ring:
        with dynamokv.connect(ring.seeds) as kv:
            run = Run(ring, kv)
            for n, victim in zip((6, 3), random.Random(seed).sample(ring.members, 2), strict=True):
                run.change_n(n, victim if kills else None)
        for member in ring.members:
            run.calls += member.ask("end_work")
        for member in ring.members:
            member.ask("read_all")
    failed = [it for member in ring.members for it in re.findall("failed call.*", member.said())]
    print(run.figures, dict(run.calls), f"{len(failed)} failed calls", *failed, sep="\n")  # noqa: T201
    assert kills or not failed


class Run:
    """Fills the ring and begins the load. ``calls`` counts those of loads that have ended."""

    def __init__(self, ring, kv):
        self._ring, self._kv, self.calls, self.figures = ring, kv, Counter(), {}
        self._ledger = ring.folder / "ledger"
        self._ledger.write_bytes(EMPTY_LEDGER)
        until(lambda: not kv.status()["changes"], "all have joined", CHANGE_SECONDS)
        assert self._copies() == {3}
        kv.batch_put(COLD, consistency="ALL", timeout=SECONDS).raise_for_errors()
        for member in ring.members:
            self._begin_work(member)
        self._let_all_call()

    def change_n(self, n, victim):
        began, before = time.monotonic(), self._calls()
        if victim:
            victim.ask("die_on_the_way_to", n)
        with ThreadPoolExecutor(1) as pool:
            change = pool.submit(self._kv.change_n, n, timeout=CHANGE_SECONDS)
            if victim:
                self._outlive(victim, n)
            change.result()
        self.figures[f"seconds to n={n}"] = round(time.monotonic() - began, 1)
        self.figures[f"calls on the way to n={n}"] = self._calls() - before
        until(lambda: self._copies() == {n}, f"each partition has {n} owners")
        self._let_all_call()
        for member in self._ring.members:
            assert member.ask("status")["n"] == n
            # An owner answers this from its own copy.
            assert member.ask("get_many", [*COLD], consistency="ONE", timeout=SECONDS) == COLD

    def _outlive(self, victim, n):
        until(lambda: "last words" in victim.acked, "the victim dies", CHANGE_SECONDS)
        victim.kill()
        calls, self.figures[f"killed in a joint move to n={n}"] = victim.acked.pop("last words")
        self.calls += calls
        self._let_all_call(but=victim)
        self._begin_work(victim.restart())

    def _begin_work(self, member):
        member.ask("begin_work", str(self._ledger), self._ring.members.index(member))

    def _copies(self):
        return {*map(len, self._kv.ring()["owners"])}

    def _calls(self):
        return self.calls.total() + sum(it.ask("counts").total() for it in self._ring.members)

    def _let_all_call(self, but=None):
        members = [it for it in self._ring.members if it is not but]
        for member, goal in [(it, it.ask("counts").total() + CALLS) for it in members]:

            def has_arrived(member=member, goal=goal):
                pass_time(0.1)  # a question takes the process from its calls
                assert_no_internal_errors(member.said())
                return member.ask("counts").total() >= goal

            until(has_arrived, f"{member.address} goes on", 3 * SECONDS)
