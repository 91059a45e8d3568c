"""The exceptions that dynamokv raises on purpose, as one tree.

The type shows who can fix the problem: the caller, the ring, this machine. The docstring of each
leaf says whether the operation may have been applied. Exceptions of the libraries underneath
(``zmq.ZMQError``, ``cbor2.CBORDecodeError``, ``OSError`` of dynamokv's files) never reach a caller.

::

    DynamoKVError
    +-- UsageError (ValueError)            the caller's: fix the call
    |   +-- InvalidKey
    |   |   +-- KeyTooLarge
    |   +-- ValueTooLarge
    |   +-- SerializationError
    |   +-- InvalidContext
    |   +-- TooManySiblings
    |   +-- ConfigError
    +-- QuorumError                        the ring's: needed, got, failed
    |   +-- Unavailable                    nothing was sent
    |   +-- Indeterminate (TimeoutError)   a write that may still take effect
    |   +-- ReadFailed (TimeoutError)      a read that ended without its quorum
    +-- Overloaded                         refused before any work
    |   +-- RateLimited
    +-- SiblingsError                      the resolver "keep_all" met siblings
    +-- StorageError                       this member's disk
    |   +-- CorruptionError
    |   +-- DiskFull
    |   +-- DataDirLocked
    +-- JoinError                          joining or connecting
    |   +-- ClusterMismatch
    |   +-- AuthenticationError
    |   +-- AddressInUse
    |   +-- JoinRefused
    |   +-- JoinTimeout (TimeoutError)
    |   +-- ResourceExhausted              no descriptors, threads or memory left
    +-- BackupError                        the place of backups: its disk, network or rights
    |   +-- BackupDamaged
    +-- ChangeError                        leave, remove, recover or plan
    |   +-- ChangeRefused                  nothing was changed
    |   +-- ChangeTimeout (TimeoutError)   it goes on
    +-- HandleError                        this handle can no longer be used
        +-- ClosedError
        |   +-- ClosedDuringWrite          also an Indeterminate
        +-- ForkedError
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any


class DynamoKVError(Exception):
    """The base class: ``except DynamoKVError`` catches everything that this library raises on
    purpose."""


class UsageError(DynamoKVError, ValueError):
    """The call itself is wrong. Nothing was applied; the message says what to change."""


class InvalidKey(UsageError):
    """A key is empty or of a type that is not ``str`` or ``bytes``."""


class KeyTooLarge(InvalidKey):
    """A key is over 1,024 bytes once encoded."""


class ValueTooLarge(UsageError):
    """A value is over 1 MiB once encoded. Keep the bytes in a blob store and their address here."""


class SerializationError(UsageError):
    """The serializer does not support this value, or cannot read the stored bytes."""


class InvalidContext(UsageError):
    """The ring never returned this context for this key: it is damaged, forged, or of another
    key."""


class TooManySiblings(UsageError):
    """A put with an old context would exceed the sibling cap of its key. Read, merge, and put with
    the newest context."""


class ConfigError(UsageError):
    """A setting is unknown, misspelt, out of range or unsafe. The message names it."""


class QuorumError(DynamoKVError):
    """A request did not reach its consistency level.

    Attributes:
        needed: replicas that had to answer.
        got: replicas that answered.
        failed: one line for each other replica: what went wrong.
    """

    def __init__(self, needed: int, got: int, failed: Sequence[str] = (), detail: str = "") -> None:
        super().__init__(needed, got, tuple(failed), detail)
        self.needed = needed
        self.got = got
        self.failed = tuple(failed)
        self.detail = detail

    summary = "the request did not reach its consistency level"

    def __str__(self) -> str:
        text = f"{self.summary}: needed {self.needed}, got {self.got}"
        if self.failed:
            text += f"; failed: {', '.join(self.failed)}"
        return f"{text}; {self.detail}" if self.detail else text


class Unavailable(QuorumError):
    """Too few replicas are alive. Nothing was sent, so nothing was applied, and a retry is safe."""

    summary = "too few replicas are alive, nothing was sent"


class Indeterminate(QuorumError, TimeoutError):
    """A write ended without its quorum. It may still take effect, and is never rolled back."""

    summary = "the write may or may not take effect"


class ReadFailed(QuorumError, TimeoutError):
    """A read ended without its quorum."""

    summary = "the read ended without its quorum"


class Overloaded(DynamoKVError):
    """The request was refused before any work: a bounded queue is full, or its time was over while
    it waited there. Not applied; back off and try again."""


class RateLimited(Overloaded):
    """A rate limit was hit. Not applied.

    Attributes:
        retry_after: seconds until a token is free.
    """

    def __init__(self, retry_after: float) -> None:
        super().__init__(retry_after)
        self.retry_after = retry_after

    def __str__(self) -> str:
        return f"rate limit reached, retry after {self.retry_after:.3f} s"


class SiblingsError(DynamoKVError):
    """The resolver ``keep_all`` met more than one value.

    Attributes:
        values: every sibling, newest first.
        context: pass it to ``put`` together with the merged value.
    """

    def __init__(self, values: Sequence[Any], context: bytes) -> None:
        super().__init__(tuple(values), context)
        self.values = list(values)
        self.context = context

    def __str__(self) -> str:
        return f"{len(self.values)} siblings: merge .values and put the result with .context"


class StorageError(DynamoKVError):
    """This member's disk failed. A write that raised it was not acknowledged; it may have reached
    the disk."""


class CorruptionError(StorageError):
    """Bytes on disk fail their checksum, or contradict each other."""


class DiskFull(StorageError):
    """No space is left for a write. Not applied. Reads continue, and writes resume when there is
    space."""


class DataDirLocked(StorageError):
    """Another process uses this data directory. Nothing was touched."""


class JoinError(DynamoKVError):
    """This process could not become, or find, a member of the ring."""


class ClusterMismatch(JoinError):
    """The peer belongs to another ring, or this process disagrees with a setting fixed when the
    ring was founded."""


class AuthenticationError(JoinError):
    """The peer refused this process's credentials."""


class AddressInUse(JoinError):
    """The address cannot be bound."""


class JoinRefused(JoinError):
    """The ring refused this process. The message has its reason."""


class JoinTimeout(JoinError, TimeoutError):
    """No ring answered in time."""

    def __str__(self) -> str:
        return str(self.args[0]) if self.args else "no ring answered in time"


class ResourceExhausted(JoinError):
    """This process has too few file descriptors or threads, or too little memory, to join or to
    connect. Nothing was left open. The message names the limit, and how to raise it."""


class BackupError(DynamoKVError):
    """A place of backups cannot be read or written, or lacks what was asked for. The ring is not
    affected; the message says what to do."""


class BackupDamaged(BackupError):
    """A file of a backup fails its checksum, or contradicts another one. The message names it."""


class ChangeError(DynamoKVError):
    """A change of the ring's members did not end as it should."""


class ChangeRefused(ChangeError):
    """The ring refuses this change. Nothing was changed; the message says why, and what to do
    instead."""


class ChangeTimeout(ChangeError, TimeoutError):
    """The change was not done in time. It goes on; the message says what it waits for."""


class HandleError(DynamoKVError):
    """This handle can no longer be used. Nothing was applied, unless the error is also an
    ``Indeterminate``."""


class ClosedError(HandleError):
    """The handle was closed."""


class ClosedDuringWrite(ClosedError, Indeterminate):
    """The handle was closed while a write was in flight. The write may still take effect."""


class ForkedError(HandleError):
    """The handle was opened before ``fork()``. Threads and sockets do not survive a fork: open a
    new handle in the child."""
