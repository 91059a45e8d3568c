"""Runs many calls as one, so that their requests are sent together.

A call is a generator. It yields a request, a list of requests, seconds to pause, ``IN_GROUPS``, or
a wait for its *turn* in the queue of the callers that update one key. It receives the replies to
its requests. A driver (``drivers.py``) runs only one call at a time, so 100 calls would take 100
round trips. ``together`` is a single call that advances them all by one step, and yields their
requests as one list.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from dynamokv import errors, limits
from dynamokv.api.plumbing.calls import Call

NEXT_ROUND_SECONDS: Final = 1e-6
"""A pause so short that it only lets the event loop run once."""


IN_GROUPS: Final = 0
"""A call yields this before a transaction, and ``together`` then resumes such calls in groups of
``TRANSACTIONS_AT_ONCE``. For a call that runs alone, it is a pause of no time."""


def together[T](calls: Sequence[Call[T]]) -> Call[list[T]]:
    """Run calls concurrently: the next request of each, then the next, until all have ended.
    Returns their results in order, or raises the first error.

    Calls that wait are resumed in this order, each kind only when no call of an earlier kind is
    left:

    - Calls that have a reply.
    - Calls that have paused. They wait for the other calls, which may hold the very keys that they
      need. They resume in the order of ``calls``, so that under a rate limit the first ones finish.
    - Calls that wait for their turn at a key.
    - Calls that have yielded ``IN_GROUPS``.
    """
    results: dict[int, T] = {}
    failures: list[errors.DynamoKVError] = []
    # Each call that has not ended is in one of these four collections, by its position.
    replies: dict[int, Any] = dict.fromkeys(range(len(calls)))  # what each ready call gets next
    pauses: dict[int, float] = {}
    turns: dict[int, Any] = {}
    grouped: list[int] = []
    while replies or pauses or turns or grouped:
        if not replies and not pauses and not turns:
            replies = dict.fromkeys(grouped[: limits.TRANSACTIONS_AT_ONCE])
            del grouped[: limits.TRANSACTIONS_AT_ONCE]
            # The only member of a ring answers without any wait, so only this pause lets the event
            # loop run.
            yield NEXT_ROUND_SECONDS
        elif not replies and not pauses:
            yield from turns.values()
            replies = dict.fromkeys(turns)
            turns = {}
        elif not replies:
            yield max(pauses.values())
            replies = dict.fromkeys(sorted(pauses))
            pauses = {}
        requests: list[Any] = []
        places: dict[int, int | slice] = {}  # each call's positions in ``requests``
        for at, reply in replies.items():
            try:
                step = calls[at].send(reply)
            except StopIteration as done:
                results[at] = done.value
            except errors.DynamoKVError as error:
                failures.append(error)
            else:
                if type(step) is float:
                    pauses[at] = step
                elif type(step) is list:
                    places[at] = slice(len(requests), len(requests) + len(step))
                    requests += step
                # A single request is a named tuple.
                elif isinstance(step, tuple):
                    places[at] = len(requests)
                    requests += [step]
                elif step == IN_GROUPS:
                    grouped += [at]
                else:
                    turns[at] = step
        answers = (yield requests) if requests else []
        replies = {at: answers[place] for at, place in places.items()}
    if failures:
        raise failures[0]
    return [results[at] for at in range(len(calls))]
