"""A bank keeps its sum and its acknowledged transfers while callers and members are killed.

``python -m tests.chaos.test_bank [KILLS]`` prints the counts of a run.
"""

import json
import random
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import pytest

import dynamokv
from dynamokv.api.transactions.commit import PATIENCE_MS
from tests import waiting
from tests.chaos.ring import Ring, another, assert_no_internal_errors
from tests.chaos.teller import ACCOUNTS, BY_BALANCE, OPENING, TOTAL, after, books, main
from tests.support.soak import SOAK

KILLS: Final = 100
KILLS_OF_A_WAVE: Final = 4
WAVES_FOR_EACH_FREEZE: Final = 4
FREEZE_SECONDS: Final = 1.5 * PATIENCE_MS / 1000
COMMIT_SECONDS: Final = 0.04
"""A fault comes within this time after its victim has begun to commit."""

AIM_SECONDS: Final = 0.3
"""If no commit begins within this time, any process is the victim."""


@pytest.mark.chaos
@pytest.mark.timeout(400)
@pytest.mark.parametrize("seed", range(SOAK))
def test_a_bank_keeps_its_sum_and_its_transfers(tmp_path, seed):
    counts = run_bank(tmp_path, KILLS, random.Random(seed))
    assert counts["acknowledged"] >= KILLS, counts
    assert 0 < counts["unfinished, but committed"] < counts["unfinished"], counts


def run_bank(folder, kills, rng):
    with ExitStack() as stack:
        ring = stack.enter_context(Ring(folder, main=main, shared=True, durability="fsync"))
        roles = dict.fromkeys(ring.members, "member")
        for number, member in enumerate(ring.members[:2]):
            attached = member.options | {"shared": "attach"}
            for role, options in ("worker", attached), ("client", {"nodes": ring.seeds}):
                process = another(folder / f"{role}-{number}.log", main=main, **options)
                roles[stack.enter_context(process).wait_ready()] = role
        with dynamokv.connect(ring.seeds) as kv:
            books(kv)[0].create_index(BY_BALANCE)
            books(kv)[0].batch_put(dict.fromkeys(ACCOUNTS, OPENING)).raise_for_errors()
        for teller in roles:
            teller.ask("begin_work")
        faults = Counter(inject_faults(roles, kills, rng))
        for teller in roles:
            teller.ask("end_work")
            assert_no_internal_errors(teller.said())
        ring.kill_all()
        ring.restart_all()
        outcomes = {id: outcome for teller in roles for id, outcome in teller.acked.items()}
        with dynamokv.connect(ring.seeds) as kv:
            return faults + check_books(*books(kv), outcomes)


def inject_faults(roles, kills, rng):
    """Yields the name of each fault. The victims of a wave start again together, to save time."""

    def acknowledged():
        return sum([*it.acked.values()].count("acknowledged") for it in roles)

    def next_victim(tellers):
        def committing():
            return [it for it in tellers if it.acks > reports[it] and is_committing(it)]

        reports = {it: it.acks for it in tellers}
        with suppress(AssertionError):  # nobody commits without a majority
            tellers = waiting.until(committing, "a commit", AIM_SECONDS)
        waiting.pass_time(rng.uniform(0, COMMIT_SECONDS))
        return rng.choice(tellers)

    for wave in range(kills // KILLS_OF_A_WAVE):
        goal, victims = acknowledged() + KILLS_OF_A_WAVE, []
        if wave % WAVES_FOR_EACH_FREEZE == 0:
            (victim := next_victim([*roles])).freeze()
            waiting.pass_time(FREEZE_SECONDS)
            victim.thaw()
            yield f"freezes of a {roles[victim]}"
        waiting.until(lambda goal=goal: acknowledged() >= goal, "more transfers")
        for _ in range(KILLS_OF_A_WAVE):
            (victim := next_victim([it for it in roles if it not in victims])).kill()
            victims.append(victim)
            yield f"kills of a {roles[victim]}"
        for victim in victims:
            victim.begin_again()
        for victim in victims:
            victim.wait_ready().ask("begin_work")


def is_committing(teller):
    return [*teller.acked.values()][-1] == "unfinished"


def check_books(accounts, ledger, outcomes):
    """Replay the ledger: each transfer must have read what the previous one wrote."""
    receipts, found = dict(ledger.items()), dict(accounts.items())
    assert sum(it["balance"] for it in found.values()) == TOTAL
    for name in ACCOUNTS:
        account, entries = OPENING, [it[name] for it in receipts.values() if name in it]
        for read, amount in sorted(entries, key=lambda entry: entry[0]["transfers"]):
            assert read == account, name
            account = after(account, amount)
        assert found[name] == account, name
    assert accounts.check_index("balance") == (len(ACCOUNTS), 0, 0, [])
    counts, committed = Counter(outcomes.values()), Counter(outcomes[id] for id in receipts)
    assert committed.pop("acknowledged") == counts["acknowledged"]
    assert committed.keys() <= {"unfinished", "indeterminate"}
    return counts + Counter({f"{it}, but committed": count for it, count in committed.items()})


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        run = run_bank(Path(temporary), int((*sys.argv, KILLS)[1]), random.Random())
    sys.stdout.write(json.dumps(run, indent=2, sort_keys=True) + "\n")
