"""Converts the ring's replies into what the application sees: receipts and exceptions.

A write that succeeds is answered by ``PutDone``, which becomes a ``Receipt``. A request that fails
is answered by ``Failed``, whose code selects the class of the exception. A *name* is a key with the
prefix of its bucket, and one request may have several.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.plumbing.sessions.waiting_tasks import this_thread
from dynamokv.api.receipts import Receipt
from dynamokv.api.serializers.key_names import whole_key
from dynamokv.wire import messages as m
from dynamokv.wire.schema import code_without_answer

REPLICA_LISTS_MAX: Final = 256
"""How many lists of node ids ``hex_of`` caches. Three members yield at most 15 different lists."""

_blank: Final = object.__new__


def error_of(failed: m.Failed) -> errors.DynamoKVError:
    """The exception for a failed request, with the flags that say why it has failed."""
    error = _error_by_code(failed)
    error.no_room = failed.no_room
    error.cause = failed.cause
    return error


def _error_by_code(failed: m.Failed) -> errors.DynamoKVError:
    quorum: type[errors.QuorumError]
    if failed.code == m.FailedCode.OVERLOADED:
        return errors.Overloaded(failed.detail)
    if failed.code == m.FailedCode.RATE_LIMITED:
        return errors.RateLimited(failed.retry_after_seconds)
    if failed.code == m.FailedCode.USAGE:
        return errors.UsageError(failed.detail)
    if failed.code == m.FailedCode.UNSUPPORTED:
        return errors.UpgradeRequired(failed.detail)
    if failed.code in (m.FailedCode.INDETERMINATE, m.FailedCode.REPEAT):
        quorum = errors.Indeterminate
    elif failed.code == m.FailedCode.READ_FAILED:
        quorum = errors.ReadFailed
    else:
        quorum = errors.Unavailable
    return quorum(failed.needed, failed.got, failed.failed, failed.detail)


def lacks_room(error: Exception) -> bool:
    """Whether a write failed because a member is full. Unlike a full queue, a full member does not
    drain by itself, so a retry is of no use."""
    return isinstance(error, errors.DynamoKVError) and error.no_room


def is_shed(error: Exception) -> bool:
    """Whether a request was refused by a full queue, which drains by itself. Such a request is
    worth a retry. The result is False while too many tasks wait on this event loop, because a call
    that stayed to retry would add to them."""
    return type(error) is errors.Overloaded and not (error.no_room or this_thread.tasks.is_full)


def error_without_answer(requests: Sequence[Any], detail: str) -> errors.DynamoKVError:
    """The exception for requests that may have been carried out, and were not answered."""
    return error_of(
        m.Failed(
            id=0, code=code_without_answer(*requests), needed=1, got=0, failed=[], detail=detail
        )
    )


def put_error(code: int, name: bytes = b"") -> errors.UsageError:
    """The exception for a key whose write was refused with this ``PutError`` code."""
    if code == m.PutError.SIBLINGS:
        return errors.TooManySiblings(
            f"{errors.key_phrase(*whole_key(name))} has too many concurrent values "
            "(siblings), so nothing was written: read() the key, merge .values, and put() the "
            "result with the new .context"
        )
    if code == m.PutError.SET:
        key = errors.key_phrase(*whole_key(name)) if name else "a key"
        return errors.UsageError(
            f"{key} holds a set, so nothing was written: "
            "kv.sets(name) and kv.bucket(name) share their keys, so give them different names. To "
            "replace the set, first call kv.sets(name).delete(key, consistency='ALL'), which also "
            "reaches an owner that has missed an earlier delete"
        )
    return errors.InvalidContext(
        "the context is damaged, or belongs to another key or ring: pass read(key).context "
        "unchanged"
    )


def receipt_in(reply: m.PutDone | m.Failed, duration: float, request: m.PutRequest) -> Receipt:
    """The receipt of a write of one name."""
    if type(reply) is not m.PutDone:
        assert type(reply) is m.Failed
        raise error_of(reply)
    if reply.errors:
        raise put_error(reply.errors[0], request.names[0])
    return receipt_of(reply, 0, duration)


def receipt_of(reply: m.PutDone, position: int, duration: float) -> Receipt:
    """The receipt of one name of a write."""
    _, epoch, needed, replicas, sloppy, hinted, contexts, _ = reply
    # The fields are set one by one, because calling the class with keywords takes twice as long,
    # and every put makes a receipt.
    receipt = _blank(Receipt)
    receipt.context = contexts[position]
    receipt.needed = needed
    receipt.replicas = hex_of(*replicas)
    receipt.sloppy = sloppy
    receipt.hinted = hex_of(*hinted) if hinted else ()
    receipt.epoch = epoch
    receipt.duration = duration
    return receipt


@lru_cache(REPLICA_LISTS_MAX)
def hex_of(*ids: bytes) -> tuple[str, ...]:
    """Node ids as a receipt shows them. The receipts of a batch share the result."""
    return tuple(map(bytes.hex, ids))
