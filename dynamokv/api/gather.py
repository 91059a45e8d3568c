"""Concurrent calls in one: the requests of all are sent at the same time."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, TypeVar

from dynamokv.api.calls import Call
from dynamokv.errors import DynamoKVError

T = TypeVar("T")


def together(calls: Sequence[Call[T]]) -> Call[list[T]]:
    """Run calls concurrently: the next request of each, then the next, until all have ended.
    Returns their results in order, or raises the first error."""
    results: dict[int, T] = {}
    errors: list[DynamoKVError] = []
    replies: dict[int, Any] = dict.fromkeys(range(len(calls)))
    while replies:
        requests: dict[int, Any] = {}
        for at, reply in replies.items():
            try:
                requests[at] = calls[at].send(reply)
            except StopIteration as done:
                results[at] = done.value
            except DynamoKVError as error:
                errors.append(error)
        answers = (yield [*requests.values()]) if requests else []
        replies = dict(zip(requests, answers, strict=True))
    if errors:
        raise errors[0]
    return [results[at] for at in range(len(calls))]
