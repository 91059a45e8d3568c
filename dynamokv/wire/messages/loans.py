"""Loans: the messages between a lender and a borrower (``protocol/extensions/leases``).

A member that holds read leases may *lend* records to other processes, which then read their copies
without a message. Before it confirms a write of a lent key, it *recalls* the copies.

A ``run`` names one borrower for as long as its process lives, whatever its connection.
"""

from __future__ import annotations

from enum import IntEnum

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Parallel, Trait, message
from dynamokv.wire.fields import AnyName, Duration


@message(123, Trait.OPEN_TO_CLIENTS)
class LoanRequest(NamedTuple):
    """From a borrower: grant or renew a loan. Answered by ``LoanGranted`` or ``LoanRefused``.

    Attributes:
        number: rises with each request of a run.
        wanted, spans_ms: the names of the keys to lend, and for each the time within which the
            borrower has lately read it several times. A key that was written within that time is
            likely to change again, and is not lent.
        used, hits: a sample of the lent keys that were read lately, and the total number of reads.
        unused: lent keys that the borrower has dropped.
    """

    run: int
    number: int
    wanted: list[AnyName]
    spans_ms: Parallel[list[int]]
    used: list[AnyName]
    hits: int
    unused: list[AnyName]


@message(124)
class LoanGranted(NamedTuple):
    """Answers the request with this ``run`` and ``number``. The loan runs for ``term_ms`` from that
    request, and is to be renewed every ``period_ms``. ``names`` are the newly lent keys, and
    ``copies`` their records as they are cached. The copies from earlier grants stay valid if
    ``generation`` is the same as in the last grant; otherwise the borrower drops them."""

    run: int
    number: int
    generation: int
    term_ms: Duration
    period_ms: Duration
    names: list[AnyName]
    copies: Parallel[list[bytes]]


class NoLoan(IntEnum):
    """Why a member lends nothing. Append only."""

    SWITCHED_OFF = 0
    """It has the setting ``read_loans=False`` or ``read_lease=0``."""
    RATE_LIMITED = 1
    """It has a rate limit."""
    NO_LEASES = 2
    """It holds no read leases now."""
    TOO_MANY = 3
    """It has too many borrowers."""
    SLOW_BORROWER = 4
    """Its writes have lately had to wait for this borrower."""
    SLOW_OTHERS = 5
    """Its writes have lately had to wait for other borrowers."""


@message(125)
class LoanRefused(NamedTuple):
    """Refuses a loan. The borrower must not ask again for ``pause_ms``; ``reason`` is a
    ``NoLoan``."""

    reason: int
    pause_ms: Duration


@message(126)
class LoanReturned(NamedTuple):
    """The borrower gives up every loan that it has asked for in its requests up to this
    ``number``."""

    run: int
    number: int


@message(127)
class Recall(NamedTuple):
    """Tells a borrower to drop its copies of these keys. If ``names`` is empty, it drops all copies
    that it has from this lender. Answered by ``Recalled``."""

    id: int
    names: list[AnyName]


@message(128)
class Recalled(NamedTuple):
    """Answers ``Recall``: the borrower has dropped the copies, and will not take them again from a
    late answer to an earlier ``LoanRequest``."""

    id: int


@message(129)
class Recalling(NamedTuple):
    """From a lender to a coordinator: the request with this id is served, and its answer is late
    only because borrowers have yet to confirm a ``Recall``."""

    id: int
