"""Messages between a store and its worker process: framing, and serialisation of jobs.

Large flushes and compactions run in a child process, where they do not hold the application's GIL.
The store sends that worker a task over a socket, and gets an outcome back.

A message is ``magic length payload``. A wrong magic, or a message that starts and does not
continue, is garbage. The receiver then drops the connection, so that it never waits for the rest.

A dataclass or named tuple is encoded as the list of its fields, in order. A union is encoded as the
index of the class, then the value. The decoder checks everything, so that a stray byte becomes an
error and never a wrong job. Nothing of this is stored. ``VERSION`` is needed nevertheless: the
library may be upgraded on the disk while the store runs, and a worker that starts later then runs
other code than its parent.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from dataclasses import is_dataclass, replace
from enum import Enum
from functools import cache
from struct import Struct
from types import UnionType
from typing import Any, Final, Union, get_args, get_origin, get_type_hints

import cbor2

from dynamokv.limits import MiB
from dynamokv.storage.lsm.compaction import jobs
from dynamokv.storage.lsm.framing import VERSION as FORMAT_VERSION

MESSAGE_BYTES_MAX: Final = 256 * MiB
"""Enough for the task of a compaction of 1,000 SSTables whose keys have the maximal length."""

MESSAGE_SECONDS: Final = 10.0
"""The longest wait for the rest of a message that has begun. The rest normally arrives at once,
unless the machine is busy."""

_MAGIC: Final = b"dkvw"
_HEAD = Struct(">4sI")

_NO_SIGNAL: Final = getattr(socket, "MSG_NOSIGNAL", 0)
"""The peer may have exited. Without this flag, SIGPIPE would then end the application."""


class Garbage(Exception):
    """The received bytes are not a message."""


def send_message(channel: socket.socket, payload: bytes) -> None:
    """Send a whole message.

    Raises:
        OSError: the peer has closed the connection.
    """
    channel.sendall(_HEAD.pack(_MAGIC, len(payload)) + payload, _NO_SIGNAL)


def receive_message(channel: socket.socket, seconds: float | None = None) -> bytes:
    """The next message. ``seconds`` limits the wait for its first byte; ``None``: no limit.

    Raises:
        EOFError: the peer has closed the connection.
        TimeoutError: no message began in time.
        Garbage: the received bytes are not a message.
    """
    channel.settimeout(seconds)
    try:
        begin = channel.recv(_HEAD.size)
    except TimeoutError:
        raise
    except OSError as error:
        raise EOFError(str(error)) from error
    if not begin:
        raise EOFError("the connection between the store and its worker process was closed")
    channel.settimeout(MESSAGE_SECONDS)
    try:
        head = begin + _receive_exactly(channel, _HEAD.size - len(begin))
        magic, length = _HEAD.unpack(head)
        if magic != _MAGIC or length > MESSAGE_BYTES_MAX:
            raise Garbage(
                f"invalid message header {head!r} between the store and its worker process"
            )
        return _receive_exactly(channel, length)
    except OSError as error:
        raise Garbage(
            f"truncated message between the store and its worker process: {error}"
        ) from error
    finally:
        channel.settimeout(None)


def _receive_exactly(channel: socket.socket, size_bytes: int) -> bytes:
    data = bytearray()
    while len(data) < size_bytes:
        piece = channel.recv(min(size_bytes - len(data), MiB))
        if not piece:
            raise Garbage("truncated message between the store and its worker process")
        data += piece
    return bytes(data)


VERSION: Final = (2, FORMAT_VERSION)
"""Version of this codec, and of the files that a worker writes."""

_PLAIN: Final = (int, str, bytes, bool)

_BLOBS: Final = tuple[bytes, ...]
"""A field of this type may hold thousands of rows, so it is encoded without looking at each."""

_Read = Callable[[Any], Any]


def greeting() -> bytes:
    """The first message of a worker. If the parent computes a different greeting, the worker runs
    an incompatible version of the library."""
    return cbor2.dumps(list(VERSION))


def send_task(channel: socket.socket, task: jobs.CompactionTask) -> None:
    """Send a task. The blocks of an ``Ingest`` job follow as messages of their own: encoding
    megabytes at once would hold the GIL for tens of milliseconds. Raises as ``send_message``
    does."""
    blocks = task.job.blocks if isinstance(task.job, jobs.Ingest) else ()
    send_message(channel, encode(jobs.CompactionTask, _with_data(task, lambda: b"")))
    for block in blocks:
        send_message(channel, block.data)


def receive_task(channel: socket.socket) -> jobs.CompactionTask:
    """The task of ``send_task``. Raises as ``receive_message`` and ``decode`` do."""
    task = decode(jobs.CompactionTask, receive_message(channel))
    return _with_data(task, lambda: receive_message(channel))


def _with_data(task: jobs.CompactionTask, data: Callable[[], bytes]) -> jobs.CompactionTask:
    """A copy of the task, in which each block of an ``Ingest`` job gets its bytes from a call of
    ``data``. The sender empties the blocks in this way, and the receiver fills them again."""
    if not isinstance(task.job, jobs.Ingest):
        return task
    blocks = tuple(block._replace(data=data()) for block in task.job.blocks)
    return replace(task, job=replace(task.job, blocks=blocks))


def encode(kind: Any, value: jobs.CompactionTask | jobs.Outcome) -> bytes:
    """Encode a value of this kind, ``CompactionTask`` or ``Outcome``, for ``decode``."""
    return cbor2.dumps(_encode(kind, value))


def decode(kind: Any, data: bytes) -> Any:
    """The value that ``encode`` was given.

    Raises:
        ValueError: the bytes are not of this kind.
    """
    try:
        return _reader(kind)(cbor2.loads(data))
    except (cbor2.CBORError, ValueError, TypeError, LookupError) as error:
        raise ValueError(f"cannot decode a compaction worker's {kind} message: {error}") from error


def _encode(kind: Any, value: Any) -> Any:
    """A value as lists and plain values for CBOR. ``kind`` is its type annotation."""
    if get_origin(kind) in (Union, UnionType):
        choices = get_args(kind)
        number = choices.index(type(value))
        return [number, _encode(choices[number], value)]
    if kind == _BLOBS:
        return value
    if get_origin(kind) is tuple:
        return [_encode(item, x) for item, x in zip(_items(kind, value), value, strict=True)]
    if _is_record(kind):
        return [_encode(hint, getattr(value, name)) for name, hint in _hints(kind).items()]
    return value.value if isinstance(value, Enum) else value


@cache
def _reader(kind: Any) -> _Read:
    """The function that checks and converts a decoded value of this type."""
    if kind in _PLAIN:
        return lambda value: _plain(kind, value)
    if kind == _BLOBS:
        return lambda value: tuple([_plain(bytes, item) for item in _list(value)])
    if get_origin(kind) in (Union, UnionType):
        return lambda value: _choice(get_args(kind), value)
    if get_origin(kind) is tuple:
        return lambda value: tuple(
            _reader(item)(x) for item, x in zip(_items(kind, value), _list(value), strict=True)
        )
    if _is_record(kind):
        hints = tuple(_hints(kind).values())
        return lambda value: kind(
            *(_reader(hint)(x) for hint, x in zip(hints, _list(value), strict=True))
        )
    assert issubclass(kind, Enum), kind
    return lambda value: kind(value)


def _plain(kind: type, value: Any) -> Any:
    # ``isinstance(True, int)`` holds, so types are compared. No number here is negative.
    if type(value) is not kind or (isinstance(value, int) and value < 0):
        raise ValueError(
            f"expected {kind.__name__} in a compaction worker's message, got {value!r}"
        )
    return value


def _choice(choices: tuple[Any, ...], value: Any) -> Any:
    number, content = _list(value)
    return _reader(choices[_plain(int, number)])(content)


def _is_record(kind: Any) -> bool:
    return is_dataclass(kind) or hasattr(kind, "_fields")


def _list(value: Any) -> list[Any]:
    if type(value) is not list:
        raise ValueError(f"expected a list in a compaction worker's message, got {value!r}")
    return value


def _items(kind: Any, value: Any) -> tuple[Any, ...]:
    """The type of each item of a tuple of this type."""
    items = get_args(kind)
    return (items[0],) * len(value) if items[-1] is Ellipsis else items


@cache
def _hints(kind: Any) -> dict[str, Any]:
    """Names and types of a record's fields, in order."""
    return get_type_hints(kind)
