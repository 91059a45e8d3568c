"""Computes what ``rewrite`` stores for one value: its *new form*.

The new form is the value as the bucket's class (its ``type=``) writes it, without the fields that
the caller lists in ``drop``.

Rules:
    - A field is dropped after the class has read the value, so an alias or a validator of the class
      still sees the field. Stored fields that the class lacks stay, unless they are dropped.
    - A field that the class itself stores is never dropped. The field would be reset to its
      default, or the class could no longer read the value.
"""

from __future__ import annotations

from collections.abc import Iterable
from copy import deepcopy
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.serializers.values import CBOR, TypedSerializer
from dynamokv.util.interrupts import ignoring

ANY_KEY: Final = "*"
"""In the path of a field, as in ``"addresses.*.zip"``, this step stands for every key of a dict."""


class NewForms:
    """Computes the new forms of a bucket's values. Raises ``UsageError`` unless ``drop`` is a list
    of paths."""

    def __init__(self, scope: Scope, drop: Iterable[str]) -> None:
        serializer = scope.serializer
        self._typed = serializer if type(serializer) is TypedSerializer else None
        # A wrong argument becomes a path with an empty step, which is refused below.
        is_list = isinstance(drop, Iterable) and not isinstance(drop, (str, bytes))
        names = [*drop] if is_list else [None]
        self._paths = [it.split(".") if isinstance(it, str) else [""] for it in names]
        if any(not all(path) or path[-1] == ANY_KEY for path in self._paths):
            raise errors.UsageError(
                "drop takes a list of names or paths of fields, as in ['fax', 'address.zip'], not "
                f"{errors.repr_of(drop):.60}"
            )
        if not (self._typed or self._paths):
            raise errors.UsageError(
                "rewrite() would change nothing: call it on a bucket with type=, or pass drop="
            )

    def plain_of(self, value: Any) -> Any:
        """The new form of a value, as plain data such as dicts and lists. ``value`` may also be a
        ``Revision``, which is a value together with the stored fields that its class lacks."""
        plain = value
        if self._typed:
            plain, _ = self._typed.forms(value)
        for path in self._paths:
            if _drop(plain, path) and self._typed and _is_stored_by(self._typed, plain, path):
                raise errors.UsageError(
                    f"type={self._typed.value_type.name} stores the field {'.'.join(path)!r}, so "
                    "it cannot be dropped: first remove it from the class, in all processes"
                )
        return plain


def is_same(one: Any, other: Any) -> bool:
    """Whether two plain values are equal, also in their types: 1 is not 1.0. Their bytes may still
    differ, by the order of a dict or set."""
    if type(one) is dict and type(other) is dict:
        return one.keys() == other.keys() and all(is_same(one[it], other[it]) for it in one)
    if type(one) in (list, tuple) and type(other) is type(one):
        return len(one) == len(other) and all(map(is_same, one, other))
    if isinstance(one, (set, frozenset)) and isinstance(other, (set, frozenset)):
        return {*map(repr, one)} == {*map(repr, other)}
    # NaN is unequal to itself, so the texts are compared too.
    return type(one) is type(other) and (one == other or repr(one) == repr(other))


def _is_stored_by(typed: TypedSerializer, plain: Any, path: list[str]) -> bool:
    """Whether the class needs the field that was dropped from this value, or writes it again."""
    kind = typed.value_type
    with ignoring(errors.InvalidValue):
        value = kind.from_plain(deepcopy(plain))
        return _drop(kind.to_plain(value, prefer_json=typed.inner is not CBOR), path)
    return True


def _drop(plain: Any, path: list[str]) -> bool:
    """Remove the field at this path. Where the path meets a list, follow it into each item. Returns
    whether any field was removed."""
    step, *rest = path
    if isinstance(plain, (list, tuple)):
        return sum(_drop(it, path) for it in plain) > 0
    if not isinstance(plain, dict):
        return False
    if step == ANY_KEY:
        return sum(_drop(it, rest) for it in plain.values()) > 0
    if step not in plain:
        return False
    if rest:
        return _drop(plain[step], rest)
    del plain[step]
    return True
