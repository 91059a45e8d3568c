"""The ``default`` for a missing key: a marker (sentinel) keeps its identity, a value is copied.

A copy of a marker would fail the caller's ``is MISSING``. A shared value, such as an empty cart,
would carry the changes for one key over to the next. Nothing says which of the two a default is, so
this module guesses:

    ``object()``, ``(1, 2)``, a frozen dataclass of these   marker
    ``Sentinel(name="MISSING")``                            marker, unless the bucket can store it
    ``[]``, ``{}``, ``Cart(items=[])``                      value

Rules:
    - An immutable default is a marker, and so is an object without attributes.
    - An object whose attributes are only names and flags (its *labels*) is a marker too. But it is
      a value if the bucket could store it and read it back as an equal object, as a typed bucket
      does with instances of its dataclass.
    - If the function of an update changes such a marker after all, the update goes on with a
      changed copy, and the marker itself is restored.
    - An update refuses a default that would be stored as another class (``lost_classes.py``). A
      marker is exempt, because it is not meant to be stored. That exemption does not cover text,
      numbers and containers, which may well be meant as values.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from copy import deepcopy
from numbers import Number
from typing import Any

from dynamokv.api.serializers.value_size import check_repeats
from dynamokv.api.serializers.values import PLAIN, decode_value, encode_value
from dynamokv.errors import UsageError
from dynamokv.ports import Serializer
from dynamokv.util.interrupts import ignoring


def changeable(default: Any, serializer: Serializer) -> Any:
    """A default for a function that may change it: a copy, unless it is a marker."""
    if type(default) not in PLAIN:
        with ignoring(Exception):  # an object of the application that cannot be copied
            # Raises if the default repeats shared parts very often. ``_is_marker`` and ``deepcopy``
            # would both walk through a shared tuple once for each reference to it.
            check_repeats(default)
            if not _is_marker(default, serializer):
                return deepcopy(default)
    return default


def refuse_lost_class(default: Any, serializer: Serializer) -> None:
    """Raise ``UsageError`` if the function of an update would get one class for a missing key, and
    another once the key is stored."""
    from dynamokv.api.serializers.lost_classes import STORABLE, lost_class  # it imports uuid

    lost = lost_class(default, serializer)
    if lost and (isinstance(default, STORABLE) or not _is_marker(default, serializer)):
        raise UsageError(
            f"the {lost.__name__} in the default of update() would be read back as another class, "
            "so nothing was written. Pass a default of the class that is read back, such as a "
            "dict, and convert it in the function. Or open the bucket with a type= that has this "
            "class. To mark a missing key, use None or object()"
        )


def unshared(default: Any, serializer: Serializer) -> Any:
    """The default for one of several results, as in a batch. An unhashable default, such as a list
    or dict, is copied for each result. Otherwise a change of one result would show in all."""
    return default if type(default).__hash__ is not None else changeable(default, serializer)


def apply_to_marker(function: Callable[[Any], Any], marker: Any) -> tuple[Any, Any]:
    """Call an update's function with a marker. Returns the marker and the function's result. If the
    function has changed the marker's labels, copies of the changed marker and of the result are
    returned, and the marker itself is restored."""
    before = _labels(marker)
    try:
        outcome = marker, function(marker)
        return deepcopy(outcome) if before and _labels(marker) != before else outcome
    finally:
        if before and _labels(marker) != before:
            getattr(marker, "__dict__", {}).clear()
            for name, label in before.items():
                object.__setattr__(marker, name, label)


def _is_marker(default: Any, serializer: Serializer) -> bool:
    with ignoring(Exception):  # it may refer to itself, or its ``__getstate__`` may raise
        if _is_constant(default):
            return True
    if not _labels(default):
        return False
    with ignoring(Exception):  # the serializer has no encoding for it
        return bool(decode_value(encode_value(default, serializer), serializer) != default)
    return True


def _is_constant(value: Any) -> bool:
    """Whether a value is immutable throughout, or is a hashable object without any state."""
    if isinstance(value, (tuple, frozenset)):
        return all(map(_is_constant, value))
    if isinstance(value, (Number, Collection)):
        return isinstance(value, (Number, str, bytes))
    kind: Any = type(value)
    if options := getattr(kind, "__dataclass_params__", None):
        return all(options.frozen and _is_constant(it) for it in _attributes(value).values())
    return kind.__hash__ is not None and value.__getstate__() is None


def _labels(value: Any) -> dict[str, Any]:
    """The attributes of an object, if all are non-empty strings, bools or None, and at least one is
    a string. Otherwise an empty dict."""
    found = {} if isinstance(value, (Collection, type)) else _attributes(value)
    kinds = {type(it) for it in found.values()}
    is_labelled = str in kinds and kinds <= {str, bool, type(None)} and "" not in found.values()
    return found if is_labelled else {}


def _attributes(value: Any) -> dict[str, Any]:
    state: Any = None
    with ignoring(Exception):  # the class may compute its attributes
        state = object.__getstate__(value)
    in_dict, in_slots = state if type(state) is tuple else (state, {})
    return {**(in_dict or {}), **in_slots}
