"""Results of calls: receipts, entries, and the results of batches."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

from dynamokv.errors import DynamoKVError, batch_error
from dynamokv.util.field_docs import with_field_docs
from dynamokv.util.interrupts import ignoring

ERRORS_SHOWN: Final = 3
"""How many failed keys are listed in a batch's ``repr`` and error message. The list is cut short,
because thousands of keys may fail for one reason."""

# On the wire, this becomes the token ``NOTHING_SEEN``. The two are different values so that
# ``delete`` can refuse this constant, and still accept that token. ``delete`` has to accept the
# token, because it can be the context in a receipt: that happens if a put was superseded by a later
# put before it was sent.
REPLACE_NOTHING: Final = b"replace nothing"
"""The ``context`` of a put that keeps all values of its key, and adds its own as a sibling. It
needs no read, and is valid for every ordinary key. The older siblings are visible only in
``Entry.values``, with a resolver that merges, or with the resolver ``"keep_all"``."""


# Not frozen, because that would add a tenth to the cost of a put.
@with_field_docs
@dataclass(unsafe_hash=True, slots=True, kw_only=True)
class Receipt:
    """The details of a successful read or write: which members answered, how long it took, and the
    ``context`` for the key's next ``put``. Treat a receipt as read-only."""

    context: bytes
    """An opaque token for the values that this request read or wrote. Pass it to the next ``put``
    of the key to replace only those values."""

    needed: int
    """The number of members that had to answer."""

    replicas: tuple[str, ...]
    """Node ids, in hex, of the members that had answered when the request was done. If ``sloppy``
    is True, they may include fallback members."""

    sloppy: bool = False
    """Whether the request succeeded without a strict quorum of owners. If it was a write, the next
    read may miss it. If it was a read, it may have missed writes that unreachable members have."""

    hinted: tuple[str, ...] = ()
    """Node ids of the unreachable owners for which another member keeps this write as a hint, to
    deliver it later."""

    epoch: int = 0
    """The version number of the ring's membership when the request was served."""

    duration: float = 0.0
    """Seconds from the call to its answer."""

    @property
    def acks(self) -> int:
        """The number of members that had acknowledged the request when the call returned."""
        return len(self.replicas)


@with_field_docs
@dataclass(frozen=True, slots=True, kw_only=True)
class Entry[V = Any]:
    """The result of ``read``: a key's ``value``, all its concurrent ``values`` (siblings), its
    ``ttl``, and the ``context`` to pass to ``put``. A missing key has an entry too, so test
    ``entry.exists``, and not the entry itself."""

    values: list[V]
    """All concurrent values of the key, newest first, before the resolver combines them."""

    receipt: Receipt
    """Which members answered the read."""

    ttl: float | None = None
    """Seconds until ``value`` expires; with a merging resolver, until all of ``values`` have
    expired. None if the key is missing or never expires."""

    resolve: Callable[[list[Any], bytes], Any] = field(repr=False, compare=False)
    default: Any = None
    """What ``value`` is if the key does not exist."""

    hidden: bool = field(default=False, repr=False)
    """Whether the resolver treats the key as missing. ``latest`` does so if the newest version was
    deleted or has expired, even if ``values`` has older siblings."""

    _name: bytes = field(default=b"", repr=False, compare=False)
    """The bucket and the key, so that ``wait`` can refuse the entry of another key."""

    @property
    def exists(self) -> bool:
        """Whether the key had a value when it was read: False if missing, deleted or expired."""
        return bool(self.values) and not self.hidden

    @property
    def context(self) -> bytes:
        """An opaque token that identifies the versions that this read saw. Pass it as ``context=``
        to ``put`` or ``delete`` to replace only those versions, and keep concurrent writes."""
        return self.receipt.context

    @property
    def value(self) -> V | Any:
        """The key's value, or the caller's ``default`` if the key does not exist. The bucket's
        resolver combines concurrent values; the resolver ``keep_all`` raises ``SiblingsError``."""
        return self.resolve(self.values, self.context) if self.exists else self.default


class BatchResult[V = Any](dict[str | bytes, V]):
    """The result of a batch call: a dict with an entry for each key that succeeded. A batch with
    failed keys raises ``BatchError``, which carries its result, unless you pass ``partial=True``.

    Attributes:
        errors: a dict from each key that failed to its exception.
    """

    def __init__(self) -> None:
        super().__init__()
        self.errors: dict[str | bytes, Exception] = {}

    @property
    def ok(self) -> bool:
        """Whether the batch call succeeded for every key, so that ``errors`` is empty."""
        return not self.errors

    def raise_for_errors(self) -> None:
        """Raise the exception of the first key that failed. Do nothing if all keys succeeded."""
        for error in self.errors.values():
            raise error

    def __repr__(self) -> str:
        values = super().__repr__()
        if not self.errors:
            return values
        return (
            f"<BatchResult {values}, {len(self.errors):,} failed: {describe_errors(self.errors)}>"
        )


def complete[V](result: BatchResult[V], partial: bool) -> BatchResult[V]:
    """What a public batch call returns. Raises ``BatchError`` if a key has failed, unless the
    caller has asked for a ``partial`` result."""
    if partial or not result.errors:
        return result
    failures = [*result.errors.values()]
    first = failures[0]
    # The error also derives from the most specific class that all failures share, so that
    # ``except Unavailable`` catches a batch in which every failed key was unavailable.
    classes = {*map(type, failures)}
    shared = (it for it in type(first).__mro__ if all(issubclass(one, it) for one in classes))
    kind = next((it for it in shared if issubclass(it, DynamoKVError)), DynamoKVError)
    error = batch_error(
        kind,
        f"{len(failures):,} of the batch's {len(failures) + len(result):,} keys failed, the "
        f"first with {type(first).__name__}: {first}. This error's .result has the outcome of each "
        "key; partial=True returns it instead",
    )
    if kind is not DynamoKVError:
        vars(error).update({name: it for name, it in vars(first).items() if name != "__notes__"})
    error.no_room = all(isinstance(it, DynamoKVError) and it.no_room for it in failures)
    error.result = result
    raise error from first


def describe_errors(errors: dict[str | bytes, Exception]) -> str:
    """The first failed keys of a batch with their errors, as text of a bounded length."""
    parts = []
    for key, error in islice(errors.items(), ERRORS_SHOWN):
        text = type(error).__name__
        with ignoring(Exception):  # an invalid key, or a resolver's error, may be any object
            text = f"{key!r:.80} ({text}: {error!s:.200})"
        parts.append(text)
    if len(errors) > ERRORS_SHOWN:
        parts.append(f"and {len(errors) - ERRORS_SHOWN:,} more")
    return ", ".join(parts)
