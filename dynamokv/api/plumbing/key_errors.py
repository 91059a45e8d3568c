"""Adds the key to an error. The caller of a listing could not tell otherwise which key failed.

An error about a value names the key in its message. Any other error is either the application's
own, or concerns the ring rather than one key. So it keeps its message, and gets the key as a note
in its traceback.
"""

from __future__ import annotations

from collections.abc import Iterable

from dynamokv import errors
from dynamokv.api.serializers.key_names import whole_key
from dynamokv.util.interrupts import ignoring


def describe_key(name: bytes) -> str:
    """How a message names the key, bucket and partition key of a storage name."""
    return errors.key_phrase(*whole_key(name))


def name_key(error: Exception, name: bytes, activity: str = "reading") -> None:
    """Add the key with this storage name to an error, unless it is there already."""
    key = describe_key(name)
    if type(error) in (errors.UsageError, errors.SerializationError, errors.InvalidValue):
        if key not in str(error):
            error.args = (f"while {activity} {key}: {error}",)
    elif not any(key in note for note in getattr(error, "__notes__", ())):
        with ignoring(AttributeError):  # a frozen dataclass takes no note
            error.add_note(f"while {activity} {key}")


def raise_for_page(
    prefix: bytes, keys: Iterable[str | bytes], failed: dict[str | bytes, Exception]
) -> None:
    """If any of these keys has failed, raise the error of the first, and name that key in it."""
    for key in filter(failed.__contains__, keys):
        name_key(failed[key], prefix + (key.encode() if isinstance(key, str) else key))
        raise failed[key]
