"""Bounded encoding of cache entries, by the serializers of Django and cachelib.

Rules:
    - Pickling stops at the size limit of an entry. Otherwise a value that is too large to be cached
      would be copied first, and might take the process over its memory limit.
    - Nothing is unpickled here. That is left to the serializers.
    - A value that is too large becomes an ``Unencoded``, which each write refuses with
      ``ValueTooLarge``. So a cache treats it as it treats any other entry over the limit.
"""

from __future__ import annotations

from collections.abc import Callable
from pickle import HIGHEST_PROTOCOL, PickleBuffer, dump
from typing import Any

from dynamokv.api.large.heads import BYTES_MAX
from dynamokv.api.serializers.value_size import check_size, out_of_memory, too_large
from dynamokv.api.serializers.values import Unencoded, check_for
from dynamokv.errors import ValueTooLarge
from dynamokv.ports import Serializer


def encoded(dumps: Callable[[Any], Any], value: object) -> Any:
    """What ``dumps`` makes of a value, or an ``Unencoded``."""
    try:
        return dumps(value)
    except ValueTooLarge as error:
        return Unencoded(value, str(error))
    except MemoryError:
        return Unencoded(value, str(out_of_memory()))


def by_pickle(value: object, protocol: int = HIGHEST_PROTOCOL, mark: bytes = b"") -> bytes:
    """``mark + pickle.dumps(value)``, where ``mark`` is a prefix such as cachelib's ``!``. Raises
    ``ValueTooLarge``."""
    if issubclass(type(value), str):  # the only kind of value that pickle copies before it writes
        check_size(value, BYTES_MAX)
    output = _BoundedOutput(mark)
    dump(value, output, protocol)
    return b"".join(output.pieces)


def by_json(serializer: Serializer, value: object) -> Any:
    """The encoding by a serializer that is known to write plain JSON. Raises ``ValueTooLarge``."""
    check_size(value, BYTES_MAX)
    return serializer.dumps(value)


def by_any(serializer: Any, value: object) -> Any:
    """The encoding by an application's serializer. Raises ``ValueTooLarge``."""
    # Refuse a value that refers to the same objects so often that the serializer, which writes them
    # out each time, might never finish.
    check_for(serializer, value, BYTES_MAX)
    return serializer.dumps(value)


class _BoundedOutput:
    """A file object that collects the output of pickle, and raises once that exceeds the limit.
    Pickle passes it large buffers without copying them, so it can refuse them before any copy."""

    def __init__(self, mark: bytes) -> None:
        self.pieces: list[Any] = [mark] if mark else []
        self._size_bytes = len(mark)

    def write(self, piece: Any, /) -> None:
        if type(piece) is PickleBuffer:
            piece = piece.raw()
        self._size_bytes += len(piece)
        if self._size_bytes > BYTES_MAX:
            raise too_large(self._size_bytes, BYTES_MAX)
        # The object that owns a buffer may reuse it while the rest is pickled.
        self.pieces.append(bytes(piece))
