"""Mutants of locks and elections. The rules are those of ``api/locks/lease.py``.

Those that the checker of locks can see are hunted in runs with many users of locks. The
others cost time and no safety, or need a reply to be lost at one moment: they have a test.
"""

from __future__ import annotations

from typing import Final

from dynamokv.api.locks.lease import Lease
from tests.api.locks import test_leases
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play
from tests.simulation.mutants.applications import in_a_ring
from tests.simulation.mutants.patch import Edit, Mutant


def tenures(seed: int) -> tuple[str, list[str]]:
    """How many locks were granted under cuts, and what is wrong."""
    plan = Plan(
        seed=seed,
        members=5,
        clients=0,
        lock_users=8,
        operations_per_second=1.0,
        families=(("partition", 3.0), ("one-way cut", 3.0)),
        aftermath=False,
    )
    outcome = play(plan)
    return f"{outcome.happened['locks granted']} grants", [*map(str, outcome.findings)]


_END: Final = Lease.__dict__["_end"]

LOCKS: Final = (
    Mutant(
        "a holder outlasts its lease",
        "the holder stops before the ring lets the lease expire",
        (Edit(_END, "(1 - MARGIN)", "2"),),
        trial=tenures,
    ),
    Mutant(
        "a lease has no timer for its end",
        "on_lost is called before another holder gets the lock",
        (Edit(Lease._confirm, "self._expire", "lambda: None"),),
        trial=tenures,
    ),
    Mutant(
        "a release deletes any lease",
        "no holder can free the lease of another",
        (Edit(Lease._give_back, "expected=version", "expected=atomic.ANY_VERSION"),),
        trial=in_a_ring(test_leases.test_release_of_a_lost_lock_spares_the_next_holder),
    ),
    Mutant(
        "a late renewal revives a lost lease",
        "a lease that has ended stays ended",
        (Edit(Lease._renew, "elif self.held:", "else:"),),
        trial=in_a_ring(test_leases.test_a_lost_lock_stays_lost_when_a_renewal_succeeds_late),
    ),
    Mutant(
        "an uncertain renewal is forgotten",
        "a renewal with an unknown outcome is repeated under its request token",
        (Edit(Lease._renew, "self._uncertain = write", "pass"),),
        trial=in_a_ring(test_leases.test_a_lock_is_kept_after_uncertain_renewals),
    ),
    Mutant(
        "a release ignores an uncertain renewal",
        "a release frees the lock, whatever version the last renewal made",
        (Edit(Lease._give_back, "if renewal is not None:", "if False:"),),
        trial=in_a_ring(test_leases.test_release_frees_the_lock_after_an_uncertain_renewal),
    ),
    Mutant(
        "an uncertain attempt is not withdrawn",
        "an acquire that fails leaves nothing held",
        (Edit(Lease._take, "isinstance(error, TimeoutError)", "False"),),
        trial=in_a_ring(
            test_leases.test_an_acquire_that_ends_with_an_uncertain_attempt_leaves_no_lock,
            "uncertain",
        ),
    ),
    Mutant(
        "a withdrawn attempt can still arrive",
        "an acquire that fails leaves nothing held",
        (Edit(Lease._withdraw, "again=True", "again=False"),),
        trial=in_a_ring(
            test_leases.test_an_acquire_that_ends_with_an_uncertain_attempt_leaves_no_lock,
            "delayed",
        ),
    ),
)
