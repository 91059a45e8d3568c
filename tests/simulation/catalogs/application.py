"""The processes of an application with a typed bucket. Each has the class of one release.

Rules:
    - Only a network fault, or a key that the operator holds, excuses an error. The call is then
      repeated. So a deploy that follows the guide has no failed request.
    - A query of an index whose creation has not returned may raise.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from itertools import count
from random import Random
from typing import Any, Final

from pydantic import ValidationError

from dynamokv import Index
from dynamokv.errors import IndexNotReady, Overloaded, QuorumError, UniqueViolation, UsageError
from dynamokv.testing import Ring
from tests.simulation.catalogs.classes import (
    Facts,
    Form,
    Forms,
    class_of,
    facts_of,
    fields_for,
    text_of,
)
from tests.simulation.catalogs.ledger import UNIQUE, Ledger
from tests.simulation.catalogs.run import QUERY_SECONDS, Finding
from tests.simulation.catalogs.storms import Storms

BUCKET: Final = "devices"
KEYS: Final = tuple(f"device-{it}" for it in range(8))
COMMON: Final = (text_of(1), text_of(2))

BY_FUNCTION: Final = Index("function", lambda it: facts_of(it)[UNIQUE], unique=True, staged=True)
"""Its function returns the same key for each class."""

WAYS: Final = ("delete", *["put"] * 3, *["revise"] * 5)
"""To revise is to read a value, and to change one of its fields."""

TTL_SECONDS: Final = 86_400

ATTEMPTS: Final = 6
AFTERMATH_SECONDS: Final = 10.0
"""For this long after a storm, a call may still fail."""


class Worker:
    """One process, with the class of these forms."""

    def __init__(
        self, ring: Ring, forms: Forms, indexes: Iterable[Index] = (), *, is_atomic: bool = True
    ) -> None:
        self.forms, self.kind, self.client = forms, class_of(forms), ring.client()
        if is_atomic:
            self.devices = self.client.atomic(BUCKET, type=self.kind, indexes=indexes)
        else:
            self.devices = self.client.bucket(BUCKET, type=self.kind, resolver="latest")

    def put(self, key: str, facts: Facts, ttl: int | None = None) -> None:
        self.devices.put(key, self.kind.model_construct(**fields_for(self.forms, facts)), ttl=ttl)

    def update(self, key: str, facts: Facts) -> None:
        self.devices.update(key, partial(self._changed, facts))

    def write_after_read(self, key: str, facts: Facts) -> None:
        found = self.devices.read(key)
        value = self._changed(facts, found.value)
        if hasattr(found, "context"):
            self.devices.put(key, value, context=found.context)
        elif not self.devices.compare_and_set(key, value, version=found.version):
            self.write_after_read(key, facts)  # an attempt that had failed has taken effect

    def transact(self, key: str, facts: Facts) -> None:
        def change(tx) -> None:
            tx[self.devices].put(key, self._changed(facts, tx[self.devices][key]))

        self.client.transact(change)

    def _changed(self, facts: Facts, device: Any) -> Any:
        return device.model_copy(update=fields_for(self.forms, facts))

    def query(self, index: str, value: object, limit: int | None, **options: Any) -> list:
        """The keys and facts of all matches, in pages of ``limit``."""
        matches = [*self.devices.query(index, value, limit=limit, **options)]
        found = [(it.key, facts_of(it.value)) for it in matches]
        if len(matches) == limit:
            found += self.query(index, value, limit, **options | {"after": matches[-1].cursor})
        return found


class Application:
    """The workers, their traffic, and its judgement.

    Attributes:
        declared: the indexes that each process passes in ``indexes=``.
        indexed: the form of each index by a field, from the beginning of its creation to that of
            its drop. An index has the name of its field.
        ready: the names of the indexes whose creation has returned, and whose drop has not begun.
        is_interlude: the operator is in the middle of a call, and may hold keys.
    """

    def __init__(
        self, ring: Ring, random: Random, note: Callable[[str, object], None], forms: Forms
    ) -> None:
        self._ring, self._random, self._note = ring, random, note
        self.is_atomic = random.random() < 0.8
        self.storms, self.storm_share = Storms(ring, random, note), random.choice((0, 0.1, 0.2))
        self.ledger, self._marks = Ledger({it.fact: None for it in forms}), count(10)
        self.declared: list[Index] = []
        self.indexed, self.ready, self.is_interlude = dict[str, Form](), set[str](), False
        self.workers = [self.start(forms) for _ in range(2)]
        witness = ring.client()
        self.plain = witness.atomic(BUCKET) if self.is_atomic else witness.bucket(BUCKET)

    def start(self, forms: Forms) -> Worker:
        self.storms.end()
        return Worker(self._ring, forms, self.declared, is_atomic=self.is_atomic)

    def judge(self, findings: Iterable[str]) -> None:
        for text in findings:
            raise Finding(text)

    def persist[T](self, call: Callable[[], T], caller: Worker | None = None) -> T:
        """Make a call until the ring answers it. That of a ``caller`` may meet a storm."""
        self.storms.end()
        if caller and self._random.random() < self.storm_share:
            self.storms.begin(caller.client.address)
        for _ in range(ATTEMPTS):
            try:
                return call()
            except (QuorumError, Overloaded) as error:
                self.excuse(error)
            finally:
                self.storms.end()
        raise Finding(f"a call fails {ATTEMPTS} times on a sound network")

    def excuse(self, error: Exception) -> None:
        """Raise a finding, unless a request had a reason to fail."""
        is_stormy = self._ring.seconds < self.storms.calm_since + AFTERMATH_SECONDS
        if not (is_stormy or (self.is_interlude and isinstance(error, Overloaded))):
            raise Finding(f"a request fails on a sound network: {error!r}")
        self._note("calls repeated", repr(error))

    # --- traffic ----------------------------------------------------------------------------------

    def traffic(self) -> None:
        """A few calls of any workers."""
        for _ in range(self._random.randint(1, 2)):
            self.write(self._random.choice(self.workers), self._random.choice(KEYS))
        if self._random.random() < 0.5:
            self.query(self._random.choice(self.workers))
        if self._random.random() < 0.4:
            self.audit()

    def draw_facts(self, forms: Forms) -> Facts:
        """New values for the facts of a class."""
        mark, random = next(self._marks), self._random
        facts = {it.fact: random.choice(COMMON) for it in forms}
        return facts | {"mark": mark, UNIQUE: text_of(mark)}

    def write(self, worker: Worker, key: str, way: str | None = None) -> None:
        """``way`` is one of ``WAYS``, and by default drawn."""
        random, ledger = self._random, self.ledger
        facts, way = self.draw_facts(worker.forms), way or random.choice(WAYS)
        if way == "delete":
            self.persist(partial(worker.devices.delete, key), worker)
            self._note("typed deletes", key)
            ledger.items.pop(key, None)
            return
        if self._has_unique_index() and ledger.items and random.random() < 0.2:
            facts[UNIQUE] = random.choice(ledger.values(UNIQUE))
        is_put = way == "put" or key not in ledger.items
        ttl = TTL_SECONDS if is_put and random.random() < 0.3 else None
        call, name = partial(worker.put, ttl=ttl), "put"
        if not is_put:
            ways = [worker.update, worker.write_after_read, worker.transact]
            call = random.choice(ways[: 3 if self.is_atomic else 2])
            name, fact = call.__name__, random.choice(sorted(facts))
            facts = {"mark": facts["mark"], fact: facts[fact]}
        try:
            self.persist(partial(call, key, facts), worker)
        except UniqueViolation:
            self._note("typed duplicates refused", (key, facts))
            self.judge(ledger.of_write(key, facts, is_refused=True))
            return
        except UsageError as error:
            raise Finding(f"a {name} of a class of the guide is refused: {error}") from None
        self._note("typed writes", (name, key, facts, [it.name for it in worker.forms]))
        self.judge(ledger.of_write(key, facts, is_refused=False))
        self._enter(worker, key, facts, name, ttl)

    def _enter(self, worker: Worker, key: str, facts: Facts, call: str, ttl: int | None) -> None:
        """Enter an acknowledged write into the ledger."""
        ledger = self.ledger
        before = {} if call == "put" else ledger.items[key]
        ledger.items[key] = before | facts
        if call != "update":  # any other write sets the expiry anew
            (ledger.expiring.add if ttl else ledger.expiring.discard)(key)
        if (before.keys() & ledger.defaults) - {it.fact for it in worker.forms}:
            self._note("writes of a class that lacks a field", key)

    def _has_unique_index(self) -> bool:
        return any(it not in self.indexed or self.indexed[it].fact == UNIQUE for it in self.ready)

    def query(self, worker: Worker) -> None:
        """Of any index that the worker's class can use."""
        if names := self._indexes_of(worker):
            name, form = self._random.choice(names)
            for value in self._random.sample(self.ledger.values(form.fact) or COMMON, 1):
                self._query(worker, name, form, value)

    def query_all(self, worker: Worker) -> None:
        """Find each item in each ready index that the worker's class can use."""
        for name, form in self._indexes_of(worker):
            for value in self.ledger.values(form.fact) if name in self.ready else ():
                self._query(worker, name, form, value)

    def _indexes_of(self, worker: Worker) -> list[tuple[str, Form]]:
        own = [(it.name, it) for it in worker.forms if it.name in self.indexed]
        return own + [(it.name, Form(UNIQUE, "")) for it in self.declared]

    def _query(self, worker: Worker, name: str, form: Form, value: str) -> None:
        limit = self._random.choice((None, None, 2))
        waits = {} if name in self.ready else {"timeout": QUERY_SECONDS}
        call = partial(worker.query, name, form.stored(value), limit, **waits)
        try:
            found = call() if waits else self.persist(call, worker)
        except (IndexNotReady, UsageError, QuorumError, Overloaded) as error:
            if name in self.ready:
                raise Finding(f"a created index does not answer: {error}") from None
            self._note("typed queries refused", error)
            return
        self._note("typed queries", (name, value, [key for key, _ in found]))
        self.judge(self.ledger.of_query(form.fact, value, found))

    def audit(self) -> dict[str, dict[str, Any]]:
        """Read all items by each class that runs. Returns them as they are stored."""
        stored = self.persist(lambda: dict(self.plain.items()))
        for kind in dict.fromkeys(it.kind for it in self.workers):
            try:
                found = {key: facts_of(kind.model_validate(it)) for key, it in stored.items()}
            except ValidationError as error:
                raise Finding(f"a class that runs cannot read an item: {error}") from None
            self.judge(self.ledger.of_items(found))
        return stored
