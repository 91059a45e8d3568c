"""The exceptions of dynamokv.

The base class shows where the problem is: ``UsageError`` in the call, ``QuorumError`` in the ring,
``StorageError`` on a disk. The docstring of each class says whether the operation may have been
applied. Exceptions of the libraries underneath (``zmq.ZMQError``, ``cbor2.CBORDecodeError``,
``OSError`` of dynamokv's files) never reach a caller. A message is always one line.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import Any

RECOVER_ADVICE = "if the missing members will not return, run `python -m dynamokv recover"
"""How ``recover_advice`` begins. A message that contains this is not given the advice again."""

ANY_ADDRESS = "ADDRESS"
"""The placeholder for an address in a suggested command, if no running member is known."""

QUOTED_BITS_MAX = 256
"""For an integer with more bits than this, a message gives only the number of bits, because
converting a huge integer to digits takes quadratic time."""


def recover_advice(contact: str = ANY_ADDRESS) -> str:
    """Advice for the last resort after a lost majority. In a message, it comes after the advice to
    start the missing members. ``contact`` is the address of a running member. The text avoids
    quotation marks, because JSON output would escape them."""
    return (
        f"{RECOVER_ADVICE} {contact} --accept-loss`, which loses the writes that only they hold, "
        "and splits the ring if they are only cut off"
    )


def one_line(text: str) -> str:
    """The text with line breaks and other control characters escaped. Messages quote keys and
    names that may come from an application's users, who must not forge lines of its log."""
    if text.isprintable():
        return text
    return "".join(it if it.isprintable() else repr(it)[1:-1] for it in text)


def repr_of(value: object) -> str:
    """``repr`` of a refused argument, for a message. Returns a short description instead if the
    argument is nested too deeply, or has too many digits."""
    if isinstance(value, int) and value.bit_length() > QUOTED_BITS_MAX:
        return f"{'a negative' if value < 0 else 'an'} integer of {value.bit_length():,} bits"
    try:
        return repr(value)
    except RecursionError:
        return f"a deeply nested {type(value).__name__}"
    except ValueError as error:
        if "int_max_str_digits" not in str(error):
            raise
        return f"a {type(value).__name__} with an oversized integer"


def key_phrase(
    key: str | bytes, bucket: str | bytes, partition_key: str | bytes | None = None
) -> str:
    """How a message names a key: "the key 'ada' in the bucket 'carts'"."""
    phrase = "the key" + (f" {key!r}" if key else "")
    phrase += f" in the bucket {bucket!r}" if bucket else ""
    return phrase + (f" under the partition key {partition_key!r}" if partition_key else "")


class DynamoKVError(Exception):
    """Base class of all exceptions that dynamokv raises."""

    no_room = False
    """Whether a write has failed because a member is full, so that a retry is of no use."""

    cause = 0
    """For dynamokv itself: the ``Cause`` code with which a member has reported the failure."""

    def __str__(self) -> str:
        return one_line(super().__str__())


class UsageError(DynamoKVError, ValueError):
    """The call has an invalid argument, or is not allowed in this state. Nothing was changed, and
    the message says how to correct the call."""


class InvalidKey(UsageError):
    """The key is empty, too long, or neither ``str`` nor ``bytes``."""


class KeyTooLarge(InvalidKey):
    """The key is longer than the limit of 1,024 bytes, measured in UTF-8."""


class ValueTooLarge(UsageError):
    """The serialized value is larger than 1 MiB, or a set would exceed 500 KiB. Keep large data in
    a file or object store, and store only its location."""


class SerializationError(UsageError):
    """The serializer cannot encode the given value, or cannot decode a stored value."""


class InvalidValue(SerializationError):
    """In a bucket with ``type=``, the given value or a stored value does not fit that type. The
    message names the field.

    These are the usual causes at a write:

    - The value is a dict, or an object of a subclass. Pass the class itself, or name the subclass
      in a union.
    - Two classes of a union have the same fields. Add a ``Literal`` field that tells them apart.
    - A field of type ``Any`` holds a dataclass or enum. Declare its type.
    - A validator changes the value at each read, as by hashing. Make that change before you create
      the object.
    - A ``field_serializer`` drops information. Give it ``when_used="json"``.
    - A default is invalid, as in ``tags: list[str] = None``. Correct the type, or set
      ``validate_default=True``.
    - The constructor does not restore an attribute. Make it an ordinary field.
    - A ``datetime`` would lose its time zone and keep only its offset. That happens if the zone is
      not a ``ZoneInfo``, or if the store has a custom ``serializer``. Use a ``ZoneInfo``; or store
      the time in UTC, with the ``ZoneInfo`` in a field of its own.
    """


class InvalidContext(UsageError):
    """The ``context`` argument of a write is damaged, or belongs to another key or ring, or a
    batch's ``contexts`` lacks the key. Pass ``read(key).context`` unchanged."""


class TooManySiblings(UsageError):
    """A ``put`` with an outdated ``context`` would give the key too many concurrent values. Read
    the key again, merge its values, and put the result with the new context."""


class ConfigError(UsageError):
    """A setting is unknown, out of range or unsafe. The message names the setting."""


class UpgradeRequired(UsageError):
    """The call needs a later release of dynamokv than this process or a member runs. It is also
    raised if the setting ``rollback_to`` of a member holds the needed feature back. Nothing was
    changed."""


class QuorumError(DynamoKVError):
    """Base class of the errors raised when fewer replicas answer than the consistency level needs.

    Attributes:
        needed: the number of replicas that had to answer.
        got: the number of replicas that answered.
        failed: for each replica that did not answer, a text with the reason.
    """

    def __init__(self, needed: int, got: int, failed: Sequence[str] = (), detail: str = "") -> None:
        # Some subclasses are a ``TimeoutError``, whose constructor would take these arguments for
        # an errno and a file name, and keep only two of them.
        self.args = needed, got, tuple(failed), detail
        self.needed = needed
        self.got = got
        self.failed = tuple(failed)
        self.detail = detail

    summary = "the request did not reach its consistency level"

    def _counts(self) -> str:
        return f"needed {self.needed}, got {self.got}"

    def __str__(self) -> str:
        text = f"{self.summary}: {self._counts()}".removesuffix(": ")
        if self.failed:
            text += f"; failed: {', '.join(self.failed)}"
        return one_line(f"{text}; {self.detail}" if self.detail else text)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({str(self)!r})"


class Unavailable(QuorumError):
    """Too few owners are reachable, so nothing was changed. It is safe to retry."""

    summary = "too few owners are reachable, so nothing was changed"

    def _counts(self) -> str:
        # No replica was asked, so "got 0" would wrongly suggest that even this member is down.
        return f"needed {self.needed}" if self.needed else ""


class Indeterminate(QuorumError, TimeoutError):
    """Too few owners confirmed a write in time, so its outcome is unknown. The write is not
    rolled back, and may still take effect.

    A worker (a process that uses the shared member of its host) can also get this error if that
    member crashes during a put, or if the owner that coordinates the put stops. The worker then
    tries to find out whether the put was applied, and raises this error if it cannot tell. It
    cannot tell if an owner stays down, or if another process wrote the key meanwhile. If the put
    has no context and the host's member is not an owner of the key, another host's clock dates the
    put. A write in the ten seconds before the put then also counts as "meanwhile". If the worker
    does repeat a put, a delayed first attempt can still appear as a sibling (a concurrent value) of
    the second attempt."""

    summary = "the write may or may not take effect"


class ReadFailed(QuorumError, TimeoutError):
    """Too few owners answered a read in time. It is safe to retry."""

    summary = "too few owners answered the read"


class Overloaded(DynamoKVError):
    """The request was rejected because a queue or a member was full, or it timed out while queued.
    An atomic call also raises this if it lost every conflict until its timeout, or if a transaction
    held its key for that long, as during a network partition.
    Nothing was changed; retry with backoff, unless ``no_room`` is set."""


class RateLimited(Overloaded):
    """The call was rejected because it exceeds a rate limit. Nothing was changed.

    Attributes:
        retry_after: seconds to wait before retrying.
    """

    def __init__(self, retry_after: float) -> None:
        super().__init__(retry_after)
        self.retry_after = retry_after

    def __str__(self) -> str:
        return f"rate limit reached, retry after {self.retry_after:.3f} s"


class LockLost(DynamoKVError):
    """A lock was lost before its release, so another holder may have had it meanwhile. Check or
    repair what it protects. The lock object can be acquired again."""


class IndexNotReady(DynamoKVError):
    """A query needs an index that would give only a part of the matches. The index was never
    created, has been dropped, or is still being built when the query times out.

    A write raises this error if a unique index is declared but not created, or waits to be built
    again after a restore or a loss of data. Nothing was written. ``create_index`` raises it if some
    items cannot be indexed, and both ``create_index`` and ``drop_index`` raise it if their timeout
    passes."""


class FeedGap(DynamoKVError):
    """A follower cannot deliver all changes, because its feed has lost changes, was dropped, or was
    created anew. Whatever the application has built from the feed has to be emptied, and built
    again. The message says how.

    Attributes:
        feed_id: the id of the feed that now exists under the same name, if that feed can be
            followed; otherwise None.
    """

    feed_id: int | None = None


class UnfinishedIndex(IndexNotReady, UsageError):
    """An ``IndexNotReady`` that waiting does not cure: the index was never created, has to be built
    again, or cannot index some items. Correct any such items, and call ``create_index``."""


class UniqueViolation(DynamoKVError):
    """Another item has the same keys in a unique index. Nothing was written.

    Attributes:
        index: the name of the index.
        key, bucket: the other item.
        partition_key: the partition key, if the key is an ordered item; otherwise None.
        duplicates: if ``create_index`` has raised the error, up to 100 items that the index leaves
            out, as in ``IndexReport``.
    """

    duplicates: Sequence[tuple[str | bytes | None, str | bytes]] = ()
    detail = ""

    def __init__(
        self,
        index: str,
        key: str | bytes = "",
        bucket: str | bytes = "",
        partition_key: str | bytes | None = None,
    ) -> None:
        super().__init__(index, key, bucket)
        self.index = index
        self.partition_key = partition_key
        self.key = key
        self.bucket = bucket

    def __str__(self) -> str:
        return self.detail or (
            f"{key_phrase(self.key, self.bucket, self.partition_key)} has the same value in the "
            f"unique index {self.index!r}, so nothing was written: choose another value, or change "
            "that item"
        )


class SiblingsError(DynamoKVError):
    """Concurrent writes left a key with several values (siblings), and the bucket's resolver is
    ``keep_all``. Merge the values, and ``put`` the result with this error's ``context``.

    Attributes:
        values: all concurrent values, newest first.
        context: the token that makes ``put`` replace these values.
        key: the key, as ``keys()`` lists it.
        bucket: its bucket's name.
        partition_key: the partition key, if the key is an ordered item; otherwise None.
    """

    def __init__(
        self,
        values: Sequence[Any],
        context: bytes,
        key: str | bytes = "",
        bucket: str | bytes = "",
        partition_key: str | bytes | None = None,
    ) -> None:
        super().__init__(tuple(values), context)
        self.key = key
        self.bucket = bucket
        self.partition_key = partition_key
        self.values = list(values)
        self.context = context

    def __str__(self) -> str:
        return (
            f"{key_phrase(self.key, self.bucket, self.partition_key)} has {len(self.values)} "
            "siblings: merge .values, and put() with .context"
        )


class BatchError(DynamoKVError):
    """Some or all keys of a batch have failed. The others have succeeded, and stay written.

    The error is also an instance of the most specific dynamokv class that the errors of all failed
    keys share, and has the attributes of the first key's error. So ``except Unavailable`` catches a
    batch whose failed keys all failed with ``Unavailable``. What such a class says about the
    outcome holds for the failed keys.

    Attributes:
        result: the ``BatchResult``. Its ``errors`` has the exception of each failed key.
    """

    result: Any = None

    def __init__(self, message: str) -> None:
        self.args = (message,)

    def __str__(self) -> str:
        return one_line(self.args[0])

    def __reduce__(self) -> tuple[Any, ...]:
        return batch_error, (type(self).__bases__[-1], self.args[0]), vars(self)


def batch_error(kind: type[DynamoKVError], message: str) -> BatchError:
    """A ``BatchError`` that is also of this kind."""
    return _batch_error_class(kind)(message)  # type: ignore[arg-type]


@cache
def _batch_error_class(kind: type[DynamoKVError]) -> type[BatchError]:
    if issubclass(BatchError, kind):
        return BatchError
    return type(BatchError.__name__, (BatchError, kind), {"__module__": __name__})


class StorageError(DynamoKVError):
    """A member could not read or write its data directory. A write that fails with this error was
    not acknowledged, but may have reached the disk."""


class CorruptionError(StorageError):
    """Data on disk is corrupt: a checksum does not match, or the files are inconsistent."""


class DiskFull(StorageError):
    """A storage engine or a backup directory is out of space. Calls such as ``put`` do not raise
    this class. Until there is free space, they raise another error that has ``no_room`` set. Reads
    still work."""

    no_room = True
    at_bound = False
    """Whether the store's size limit has refused the write. The disk itself still takes writes."""


class DataDirLocked(StorageError):
    """The member cannot start because another process is using its data directory.

    If the directory of a running member is deleted or moved, a second member may be able to start
    at that path. This is prevented only on Linux, with the built-in storage engine, and if both
    processes are in the same mount namespace."""


class JoinError(DynamoKVError):
    """Base class of the errors raised when a process cannot join or connect to a ring."""


class ClusterMismatch(JoinError):
    """Joining or connecting failed because the contacted member belongs to a different ring, or
    because a ring-wide setting of this process, such as ``partitions``, differs from the ring's."""


class AuthenticationError(JoinError):
    """The contacted member rejected the secret or key of this process."""


class AddressInUse(JoinError):
    """The member cannot listen on its address, usually because another process uses the port.

    It is also raised if a member of the same ``cluster`` serves this address from another
    directory, as when a staging site has production's URL. The process then writes the file
    ``REFUSED`` into its directory, and cannot start until you delete that file. Such a second use
    of the URL is not detected on another host or port, in a container with the same path, or while
    the host's member is down."""


class JoinRefused(JoinError):
    """The ring refused to admit this process. The message gives the reason."""


class JoinTimeout(JoinError, TimeoutError):
    """Joining or connecting to the ring did not finish within the timeout."""

    def __str__(self) -> str:
        return one_line(str(self.args[0])) if self.args else "no ring answered in time"


class ResourceExhausted(JoinError):
    """The process lacks the file descriptors, threads or memory to join or connect to a ring. The
    message names the limit and says how to raise it."""


class BackupError(DynamoKVError):
    """The backup directory or object store cannot be read or written, or does not contain the
    requested backup. The running ring is not affected."""


class BackupDamaged(BackupError):
    """A backup file is corrupt: its checksum is wrong, or it does not match the backup's other
    files. The message names the file."""


class NoSnapshot(BackupError):
    """A backup or an export could not read the atomic keys at one instant. The message says why.
    A backup is kept nevertheless, and is marked as having no snapshot. Pass
    ``accept_no_snapshot=True`` to accept such a backup or export without an error."""


class ChangeError(DynamoKVError):
    """Base class of the errors of the membership calls ``leave``, ``remove``, ``recover``,
    ``drop_region`` and ``plan``."""


class ChangeRefused(ChangeError):
    """The ring refused a membership change, such as ``leave`` or ``remove``. Nothing was changed,
    unless the message says so. The message gives the reason."""


class ChangeTimeout(ChangeError, TimeoutError):
    """A membership change, such as ``leave`` or ``remove``, did not finish within the timeout. The
    message says whether the change continues in the background, and what it is waiting for."""


class HandleError(DynamoKVError):
    """The member or client object cannot be used, because it is closed or was opened before a fork.
    The call had no effect, unless the error is also an ``Indeterminate``."""


class ClosedError(HandleError):
    """The call was made on a member or client that is closed, or has not been started."""


class ClosedDuringWrite(ClosedError, Indeterminate):
    """The member or client was closed while a write was in flight. The write may still take
    effect."""


class ForkedError(HandleError):
    """The member or client was opened before ``fork()``, and used in the child process. Threads and
    sockets do not survive a fork: call ``join`` or ``connect`` again in the child."""
