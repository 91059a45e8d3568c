"""Makes and remembers the trials that a write or a query needs before it may use an index.

After a deploy, a process's class or function may give items other keys than the index has. Its
queries would then miss items, and its writes could take a unique value twice. A *trial* checks
that at the first use:

    an index by fields          the bucket object's class is admitted (``class_admission.py``)
    an index by a function      the function is tried on the entries (``function_trials.py``)
    an index never created      the ring is searched for old entries (``index_traces.py``)

A class is admitted after a quick check, but it relies on an index only after a *proof*: the class
reads all items once, in a *pass*, and must find in each the keys that the index has for it.

A trial has to send requests. But a write runs as a plain function within a transaction, and cannot
wait for their replies. So the write raises ``Untried``, and leaves in ``wanted`` what has to be
done before the write is repeated.

Rules:
    - The *handle* (the member or client) remembers each result, so that the usual write or query
      makes no further request.
    - The calls of one handle take turns at a trial. Otherwise each write of a first batch would
      read the whole bucket, and each call would read the same *notes*. A note names a newly written
      item that a class has yet to check (``index_readers.py``).
    - If a trial has found a problem, the next call repeats it, because the problem may be mended.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.atomic.bucket_catalog import StoredIndex
from dynamokv.api.atomic.pacing import within_rate
from dynamokv.api.indexes.class_admission import ClassAdmission
from dynamokv.api.indexes.class_proofs import Pace
from dynamokv.api.indexes.function_trials import FunctionTrial
from dynamokv.api.indexes.index_entries import IndexEntries, whole_bucket
from dynamokv.api.indexes.index_samples import SAMPLE_ITEMS
from dynamokv.api.indexes.index_traces import has_entries
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.serializers.values import TypedSerializer
from dynamokv.api.transactions.queueing import TransactionTurn
from dynamokv.api.transactions.workspace import KeyCopy
from dynamokv.util.classes import NamedTuple

TRIAL_SECONDS: Final = 10.0
"""How long the result of a trial is reused if it is not final, for example because the bucket was
empty. Repeating a trial is costly, because it may list all partitions."""

PROOF_SHARE: Final = 0.5
FUNCTION_SHARE: Final = 0.1
"""The part of its timeout that a request gives to a pass over all items. For an index by fields,
the request fails unless the pass ends in half of the timeout. For an index by a function, the
request advances the pass for a tenth of the timeout, and then proceeds even if the pass is
unfinished."""

RESULTS_MAX: Final = 1024
"""If a handle remembers more results of trials than this, it forgets them all."""

type Start = Callable[[Access], Call[Any]]


class Untried(errors.UsageError):
    """A write needs a trial first. This error is handled internally, and never reaches the
    application."""


class _Search(NamedTuple):
    """The result of a search for the entries of a declaration, in the form of the other trials."""

    problem: str
    is_final: bool = False


class IndexTrials:
    """The trials of one bucket object, during one call or one transaction.

    Attributes:
        wanted: set when a write raises ``Untried``. The caller calls ``prepare``, passes this
            function to ``run``, and then repeats the write.
    """

    wanted: Start | None = None

    def __init__(self, scope: Scope, prefix: bytes) -> None:
        self._scope = scope
        self._prefix = prefix
        typed = scope.serializer
        self._class = typed.value_type if type(typed) is TypedSerializer else None
        self._made: dict[Hashable, Any] = {}  # the results of this very call
        self._proven: set[ClassAdmission] = set()  # the classes that this very call has proven

    def has_entries(self, name: str) -> bool:
        """Whether the ring has entries for an index that is declared, but was never created."""
        return bool(self._result(name).problem)

    def check_write(
        self,
        entries: IndexEntries,
        stored: StoredIndex,
        version: int,
        item: bytes,
        before: bytes,
        after: bytes,
    ) -> dict[bytes, KeyCopy]:
        """Raise ``UsageError`` if the bucket object may not store this content under this version
        of the catalog. Otherwise return the notes that the write has to leave."""
        result = self._result(self._subject(entries, stored, version))
        if type(result) is FunctionTrial:
            result.check_write(item, after)
            return {}
        admission: ClassAdmission = result
        # The other classes that use this index, and need a note because they may misread the item.
        readers = admission.check_write(item, before, after)
        is_proven = admission.is_proven or admission in self._proven
        if not is_proven and admission.needs_proof(item, before, after):
            self.wanted = partial(self._prove, admission)
            raise Untried
        # None means that these classes have to be told first to look for notes.
        if (notes := admission.notes(readers, item) if readers else {}) is None:
            self.wanted = partial(admission.turn_notes_on, readers=readers)
            raise Untried
        return notes

    def check_query(
        self, entries: IndexEntries, stored: StoredIndex, version: int
    ) -> Call[ClassAdmission | None]:
        """Raise ``UsageError`` if the bucket object would miss matches in this index. Returns the
        admission of its class, if it has one and the index is by fields."""
        if self._class is None and entries.index.key is None:
            return None
        result = yield from self._try_index(entries, stored, version, repeats_failed=True)
        if result.problem:
            raise errors.UsageError(result.problem)
        if type(result) is not ClassAdmission:
            return None
        if not (result.is_proven or result in self._proven):
            yield from self._paced(partial(self._prove, result))
        return result

    def prepare(
        self,
        declared: list[str],
        kept: list[tuple[IndexEntries, StoredIndex]],
        version: int,
        *,
        repeats_failed: bool,
    ) -> Call[bool]:
        """Make the trials that any write needs. ``declared`` names the indexes that are declared
        but not created, and ``kept`` has the stored indexes that writes update. Returns whether any
        trial was made."""

        def find_entries(name: str, session: Access) -> Call[_Search]:
            is_found = yield from has_entries(session, whole_bucket(self._scope), name)
            return _Search("it has entries" if is_found else "")

        def each() -> Call[None]:
            for name in declared:
                yield from self._try(name, partial(find_entries, name), repeats_failed)
            for entries, stored in kept:
                yield from self._try_index(entries, stored, version, repeats_failed)

        count = len(self._made)
        yield from _for_a_write(each())
        return len(self._made) > count

    def run(self, wanted: Start) -> Call[None]:
        """Run the call that a write has left in ``wanted``."""
        return _for_a_write(self._paced(wanted))

    def _subject(self, entries: IndexEntries, stored: StoredIndex, version: int) -> Hashable:
        """The key under which the result of a trial is remembered. An application may create its
        function again for each request, so the key has the function's code, and not the function
        object."""
        if (function := entries.index.key) is None:
            return stored, self._class, version
        return stored, self._class, getattr(function, "__code__", None) or repr(function)

    def _result(self, subject: Hashable) -> Any:
        if (result := self._known(subject)) is None:
            self.wanted = _nothing_else
            raise Untried
        return result

    def _known(self, subject: Hashable) -> Any:
        if (result := self._made.get(subject)) is not None:
            return result
        result, until = self._scope.catalogs.trials.get((self._prefix, subject), (None, inf))
        return result if until == inf or self._scope.clock.monotonic() < until else None

    def _try_index(
        self, kept: IndexEntries, stored: StoredIndex, version: int, repeats_failed: bool
    ) -> Call[Any]:
        def start(session: Access) -> Call[Any]:
            entries = IndexEntries(kept.index, self._scope)  # with this bucket object's class
            if entries.index.key is None:
                return ClassAdmission(entries, stored).load(session)
            return self._try_function(FunctionTrial(session, entries, stored))

        return self._try(self._subject(kept, stored, version), start, repeats_failed)

    def _try(self, subject: Hashable, start: Start, repeats_failed: bool) -> Call[Any]:
        """The result of a trial, which ``start`` makes unless it is known. Each kind of result has
        ``problem``, a text that is empty if all is well, and ``is_final``. With ``repeats_failed``,
        a problem that an earlier call has found is checked again."""
        known = self._known(subject)
        if known and (subject in self._made or not (repeats_failed and known.problem)):
            return known
        with TransactionTurn(self._scope) as turn:
            yield from self._wait_for(turn)
            # Make the trial, unless another call has brought a new result during the wait.
            if (result := self._known(subject)) in (None, known):
                result = yield from self._paced(start)
        self._made[subject] = result
        if len(trials := self._scope.catalogs.trials) > RESULTS_MAX:
            trials.clear()
        until = inf if result.is_final else self._scope.clock.monotonic() + TRIAL_SECONDS
        trials[self._prefix, subject] = result, until
        return result

    def _try_function(self, trial: FunctionTrial) -> Call[FunctionTrial]:
        yield from trial.try_sample(SAMPLE_ITEMS)
        with suppress(errors.IndexNotReady, errors.Overloaded):  # ``create_index`` finishes it
            yield from trial.pass_items(self._pace(FUNCTION_SHARE))
        return trial

    def _prove(self, admission: ClassAdmission, session: Access) -> Call[None]:
        """Have the class read the items that it has yet to check, before it relies on the index."""
        pace = self._pace(PROOF_SHARE)
        begun = admission.proofs_begun
        with TransactionTurn(self._scope) as turn:
            yield from self._wait_for(turn)
            # If another call's proof began after this call and has succeeded, it has seen all the
            # notes that concern this call. No further proof is needed then.
            if not admission.is_proven and admission.latest_proof <= begun:
                yield from admission.prove(session, pace)
        self._proven.add(admission)

    def _pace(self, share: float) -> Pace:
        """A function that ends a pass after this share of a request's timeout. The pass has saved
        its cursor, so the next request goes on from there."""
        now = self._scope.clock.monotonic
        until = now() + share * self._scope.budget_ms / 1000

        def pace(count: int) -> Call[None]:
            if now() >= until:
                raise errors.IndexNotReady(
                    f"the class of the bucket {self._scope.bucket!r} must read every item before "
                    f"it relies on an index, and has read {count:,} so far: call create_index() "
                    "with this class, best before you deploy it"
                )
            yield 0.0  # a call yields a number to pause for that many seconds

        return pace

    def _wait_for(self, turn: TransactionTurn) -> Call[None]:
        is_behind_others = turn.enter(self._prefix, among=IndexTrials)  # a queue only for trials
        if is_behind_others:
            scope = self._scope
            yield from turn.wait(scope, scope.clock.monotonic() + scope.budget_ms / 1000)

    def _paced[T](self, start: Callable[[Access], Call[T]]) -> Call[T]:
        """Run a trial, and wait whenever a rate limit refuses one of its requests. A trial that
        began again at each refusal might never end."""
        now = self._scope.clock.monotonic
        deadline = now() + self._scope.budget_ms / 1000

        def wait(seconds: float, reason: str) -> Iterator[float]:
            if now() + seconds > deadline:
                raise errors.Overloaded(reason)
            yield seconds

        return within_rate(start(self._scope.catalogs.session()), wait)


def _nothing_else(_: Access) -> Call[None]:
    """The value of ``wanted`` if the write needs nothing beyond ``prepare``."""
    yield from ()


def _for_a_write[T](call: Call[T]) -> Call[T]:
    """Run a trial on behalf of a write. An error of the trial's requests becomes one that says that
    the write has written nothing."""
    try:
        return (yield from call)
    except (errors.ReadFailed, errors.Indeterminate) as error:
        raise errors.Unavailable(*error.args) from None
    except errors.DynamoKVError as error:
        raise error from error.__cause__  # hides the ``Untried`` that is being handled
