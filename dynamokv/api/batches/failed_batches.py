"""The result of a batch with failed keys, which logs a warning if the program never checks it.

A batch raises nothing for a failed key. A program that ignores the result would lose writes, or
take failed reads for missing keys. asyncio warns likewise of an exception that is never retrieved.

Rules:
    - ``errors``, ``ok`` and ``raise_for_errors`` count as a check. ``repr`` does not, because
      debuggers and error reporters call it too.
    - The warning is logged when a failed key is looked up, when the result is garbage collected,
      or at exit, whichever comes first.
    - A batch warns at most once, in the process that ran it. Copies share their original's warning.
      An unpickled result, and one that a forked child inherits, never warn.
    - There is no ``__del__``, where Python would drop the exception of a signal handler. So no code
      runs when a checked result is collected.
"""

from __future__ import annotations

import atexit
from copy import deepcopy
from typing import Any, Final
from weakref import ref

from dynamokv.api.generics import V
from dynamokv.api.receipts import BatchResult, describe_errors
from dynamokv.util import forks
from dynamokv.util.logs import get_logger

_log: Final = get_logger("dynamokv.batches")


class _Lifetime:
    """Lives for as long as a result or one of its copies does."""

    is_checked = False


_warnings: Final[dict[ref[_Lifetime], str]] = {}
"""The warning of each unchecked result. The errors are not kept here, because their tracebacks may
keep the result alive."""
forks.in_child(_warnings.clear)


class FailedBatch(BatchResult[V]):
    """A result with errors. It is a subclass, so that other results keep the speed of a dict."""

    def __init__(self, values: Any, errors: dict[Any, Exception], lifetime: _Lifetime) -> None:
        self.update(values)
        self._errors = errors
        self._lifetime = lifetime

    @property
    def errors(self) -> dict[str | bytes, Exception]:
        """The exception of each key that failed. Reading it cancels the warning."""
        _warnings.pop(ref(self._lifetime), None)
        self._lifetime.is_checked = True
        return self._errors

    @errors.setter
    def errors(self, errors: dict[str | bytes, Exception]) -> None:
        self._errors = errors

    def get(self, key: str | bytes, default: Any = None, /) -> Any:
        """``dict.get``, which warns before a failed key passes for a missing one."""
        if key in self._errors:
            _warn(ref(self._lifetime))
        return super().get(key, default)

    def __missing__(self, key: str | bytes) -> V:
        if key not in self._errors:
            raise KeyError(key)
        _warn(ref(self._lifetime))
        raise KeyError(key) from self._errors[key]

    def __repr__(self) -> str:
        return repr(unwatched(self))

    def __copy__(self) -> FailedBatch[V]:
        return FailedBatch(self, self._errors, self._lifetime)

    def __deepcopy__(self, memo: dict[int, Any]) -> FailedBatch[V]:
        return FailedBatch(deepcopy(dict(self), memo), dict(self._errors), self._lifetime)

    def __reduce__(self) -> tuple[Any, ...]:
        return BatchResult, (), {"errors": self._errors}, None, iter(self.items())


def with_failure_warning(
    call: str, result: BatchResult[V], collected: list[FailedBatch[V]] | None = None
) -> BatchResult[V]:
    """The result to return from the method ``call``: if keys have failed, one that warns unless it
    is checked. A transaction passes ``collected``, to which that one is added for
    ``unchecked_error``. The given result counts as checked."""
    if not (errors := result.errors):
        return result
    lifetime = _Lifetime()
    _warnings[ref(lifetime, _warn)] = (
        f"{call} failed for {len(errors):,} of {len(errors) + len(result):,} keys, and the program "
        f"has not checked the result with .errors or .raise_for_errors(): {describe_errors(errors)}"
    )
    failed = FailedBatch(result, errors, lifetime)
    if collected is not None:
        collected.append(failed)
    return failed


def unchecked_error(result: FailedBatch[V]) -> Exception | None:
    """The first error of a transaction's batch, unless its function has checked the result."""
    if result._lifetime.is_checked:
        return None
    errors = result.errors
    first = next(iter(errors.values()))
    first.add_note(
        "nothing was written, because a batch of the transaction has failed, and its function has "
        f"not checked .errors of the result: {describe_errors(errors)}"
    )
    return first


def unwatched(result: FailedBatch[V]) -> BatchResult[V]:
    """A copy whose errors can be read without cancelling the warning."""
    plain: BatchResult[V] = BatchResult()
    plain.update(result)
    plain.errors = result._errors
    return plain


def _warn(lifetime: ref[_Lifetime]) -> None:
    if text := _warnings.pop(lifetime, None):
        _log.warning("%s", text)


@atexit.register
def _warn_of_all() -> None:
    for lifetime in _warnings.copy():
        _warn(lifetime)
