"""An application with stored indexes, and an operator who follows the manual and the errors.

A seed draws the operator's steps. Workers write and query between any two of them, and between the
requests of each. There, the operator may also die and begin again, or the ring may lose rows.

Rules:
    - A function is deployed to all workers before its index is created, and removed after the drop.
    - After a loss or a restore, the operator creates each index of the application again, and drops
      any other. Duplicates that a build names are deleted.
    - If a restore or import is refused, the operator cures the bucket, drops its indexes by a
      function, and repeats it.
    - After each drop comes a restore drill, while the function is still deployed.
    - A run ends at its first finding, since later ones would only follow from it.
"""

from __future__ import annotations

import io
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import count, product
from operator import itemgetter
from random import Random
from tempfile import TemporaryDirectory
from typing import Final

from dynamokv import Index, backup, sort_key
from dynamokv.errors import IndexNotReady, Overloaded, UniqueViolation, UsageError
from dynamokv.testing import Ring
from tests.simulation.catalogs.checker import UNIQUE, Item, Promises, Query, View
from tests.simulation.catalogs.site import Site
from tests.simulation.shared_commits import SHARED, shared_commits_counted

BUCKET: Final = "users"
KEYS: Final = tuple(f"user-{it}" for it in range(10))
COMMON: Final = ("x", "y")

INDEXES: Final = {
    "email": Index("email", field="email", unique=True),
    "city": Index("city", field="city"),
    "nick": Index("nick", itemgetter("nick"), unique=True, staged=True),
    "team": Index("team", itemgetter("team"), staged=True),
}
FUNCTIONS: Final = frozenset({"nick", "team"})

STEPS: Final = 5
WORKERS: Final = 2

INTERLUDE_SHARES: Final = (0.0, 0.03, 0.08)
"""Of the operator's requests, those before which something else happens."""

QUERY_SECONDS: Final = 0.15
"""How long a query waits for a build, which stands still meanwhile."""

ATTEMPTS: Final = 4
"""Of a build. One may meet a loss, and the next duplicates."""

RARE_STATES: Final = (
    *("recover", "abandon", "found_again", "restores", "imports", "lost catalogs"),
    *("functions deployed", "functions removed", "creations", "drops", "operators that died"),
    *("losses within a step", "loads repeated", "builds with duplicates", "duplicates refused"),
    *("writes", "writes refused before the cure", "queries answered", "queries refused"),
    *("drills", SHARED),
)

FORGOTTEN = "nothing keeps its values unique"
"""In the error of a load that has left out a unique index of its file."""


class Finding(BaseException):
    """Ends a run from within any call. The product catches an ``Exception``."""


class OperatorDied(BaseException):
    """Ends a call as a cancellation does."""


class Worker:
    """A process of the application, with the functions of these indexes."""

    def __init__(self, ring: Ring, functions: frozenset[str] = frozenset()) -> None:
        self.functions, self.client = functions, ring.client()
        self.users = _users(self.client, functions)


def _users(client, names: Iterable[str]):
    """The bucket, with the functions that these indexes need."""
    return client.atomic(BUCKET, indexes=[INDEXES[it] for it in sorted(FUNCTIONS & {*names})])


class CatalogRun:
    """One seed.

    Attributes:
        story: what has happened, a line each.
    """

    def __init__(self, seed: int) -> None:
        self.happened, self.story = Counter[str](), list[str]()
        self._random = random = Random(f"{seed} catalogs")
        self._site = Site(seed, random)
        self._ring = ring = self._site.ring
        self._names = random.sample([*INDEXES], random.randint(2, 3))
        self._interlude_share = random.choice(INTERLUDE_SHARES)
        self._promises, self._numbers = Promises(), count()
        self._wanted, self._workers = set[str](), [Worker(ring) for _ in range(WORKERS)]
        self._witness, self._operator = ring.client(), ring.client()
        self._export, self._may_interrupt, self._is_catalog_lost = b"", False, False
        self._send = self._operator.session.call_all
        self._operator.session.call_all = self._send_after_interlude

    def play(self) -> list[str]:
        """The findings."""
        steps = {self._add: 3, self._retire: 3, self._lose: 4, self._load: 2, self._back_up: 1}
        with (
            self._ring,
            shared_commits_counted(self.happened),
            TemporaryDirectory() as self._folder,
        ):
            try:
                self._workers[0].users.batch_put({it: self._item() for it in KEYS[2:]})
                self._add()
                self._back_up()
                for step in self._random.choices([*steps], [*steps.values()], k=STEPS):
                    step()
                    self._traffic()
                self._look(self._names)
            except Finding as finding:
                return [str(finding)]
        return []

    def _note(self, event: str, detail: object = "") -> None:
        self.happened[event] += 1
        self.story.append(f"{self._ring.seconds:9.3f}  {event}  {detail}")

    def _judge(self, findings: Iterable[str]) -> None:
        for text in findings:
            raise Finding(text)

    # --- the application --------------------------------------------------------------------------

    def _item(self) -> Item:
        random, number = self._random, next(self._numbers)
        item = {it: random.choice(COMMON) for it in INDEXES}
        for name in UNIQUE:
            item[name] = str(random.randint(0, number) if random.random() < 0.1 else number)
        return item

    def _items(self) -> dict[str, Item]:
        return dict(self._witness.atomic(BUCKET).items())

    def _states(self) -> dict[str, str]:
        return {it.name: it.state for it in self._witness.atomic(BUCKET).indexes()}

    def _traffic(self) -> None:
        """Nothing may happen, so that a worker can miss a whole step, and is the first after it."""
        for _ in range(self._random.randint(0, 2)):
            self._write()
        if self._random.random() < 0.6:
            names = sorted(self._promises.stored | self._wanted) or self._names
            self._look(self._random.sample(names, min(2, len(names))))

    def _write(self) -> None:
        users = self._random.choice(self._workers).users
        if self._random.random() < 0.25:
            self._write_batch(users)
            return
        key, item = self._random.choice(KEYS), self._item()
        if self._random.random() < 0.25 and (other := self._witness.atomic(BUCKET).get(KEYS[-1])):
            name = self._random.choice(UNIQUE)
            item[name] = other[name]
        try:
            if self._random.random() < 0.15:
                users.delete(key)
                self._note("deletes", key)
            else:
                users.put(key, item)
                self._note("writes", (key, item))
        except UniqueViolation:
            self._note("duplicates refused", (key, item))
            self._judge(self._promises.of_violation(key, item, self._items()))
        except UsageError as error:
            self._judge(self._promises.of_refusal(error))
            self._note("writes refused before the cure", error)

    def _write_batch(self, users) -> None:
        """Its writes share a commit, and two of them may want the same unique value."""
        items = {key: self._item() for key in self._random.sample(KEYS, 3)}
        first, second, _ = items.values()
        name = self._random.choice(UNIQUE)
        if self._random.random() < 0.5:
            second[name] = first[name]
        before = self._items()
        result = users.batch_put(items, partial=True)
        self._note("batches", (items, result.errors))
        after = self._items()
        for key, item in items.items():
            if isinstance(error := result.errors.get(key), UniqueViolation):
                # The value may have been given up or taken by another write of the batch.
                if any(self._promises.of_violation(key, item, before)):
                    self._judge(self._promises.of_violation(key, item, after))
            elif isinstance(error, UsageError):
                self._judge(self._promises.of_refusal(error))
            elif error:
                raise error
            if after.get(key) != (before.get(key) if error else item):
                raise Finding(f"a batch has left {key} as {after.get(key)}: {items}, {error!r}")

    def _look(self, names: Iterable[str]) -> None:
        """The queries come first, because a reader of the catalog may mend it for them."""
        items, queries = self._items(), []
        for name in names:
            values = sorted({it[name] for it in items.values()})
            for value in self._random.sample(values, min(2, len(values))):
                queries.append(self._query(name, value))
                if queries[-1].found is None:
                    break
        entries = self._witness.atomic("dynamokv.indexes")
        with_entries = [
            name
            for name in sorted(self._promises.dropped)
            if any(entries.partition_keys(sort_key(BUCKET, name)))
        ]
        self._judge(self._promises.of_view(View(items, self._states(), queries, with_entries)))

    def _query(self, name: str, value: str, seconds: float | None = QUERY_SECONDS) -> Query:
        workers = [it for it in self._workers if name in it.functions]
        users = self._random.choice(workers or self._workers).users
        try:
            found = [(it.key, it.value) for it in users.query(name, value, timeout=seconds)]
        except Overloaded:  # the operator holds an entry for longer
            if seconds is None:
                raise
            return self._query(name, value, None)
        except (IndexNotReady, UsageError) as error:
            self._note("queries refused", error)
            return Query(name, value, None)
        self._note("queries answered", (name, value, [key for key, _ in found]))
        return Query(name, value, found)

    def _deploy(self, functions: frozenset[str]) -> None:
        """Restart one worker after the other."""
        for number, worker in enumerate(self._workers):
            worker.client.close()
            self._workers[number] = Worker(self._ring, functions)
            self._note("workers restarted", (number, sorted(functions)))
            self._traffic()

    # --- the operator's steps ---------------------------------------------------------------------

    def _add(self) -> None:
        if unused := [it for it in self._names if it not in self._wanted]:
            name = self._random.choice(unused)
            if name in FUNCTIONS:
                self._deploy(self._workers[0].functions | {name})
                self._note("functions deployed", name)
            self._wanted.add(name)
            self._create(name)
            self._cure_if_needed()

    def _retire(self) -> None:
        if self._wanted:
            name = self._random.choice(sorted(self._wanted))
            self._wanted.remove(name)
            self._drop(name)
            self._cure_if_needed()
            self._drill()
            if name in FUNCTIONS:
                self._traffic()
                self._deploy(self._workers[0].functions - {name})
                self._note("functions removed", name)

    def _back_up(self) -> None:
        backup.create(self._operator, self._folder, share=1.0)
        backup.export_to(self._operator, file := io.BytesIO(), share=1.0)
        self._export = file.getvalue()
        self._note("backups")

    def _drill(self) -> None:
        """A new ring that is restored from a backup knows of the drops too."""
        dropped = self._promises.dropped
        with TemporaryDirectory() as folder, Ring(1, partitions=2) as ring:
            backup.create(self._witness, folder, share=1.0)
            ring.advance(self._ring.seconds)
            backup.restore(ring[0], folder)
            self._note("drills", sorted(dropped))
            users = _users(ring[0], dropped)
            items, queries = dict(users.items()), []
            for name, item in product(sorted(dropped), [*items.values()][:1]):
                with suppress(IndexNotReady, UsageError):
                    found = [(it.key, it.value) for it in users.query(name, item[name])]
                    queries.append(Query(name, item[name], found))
            states = {it.name: it.state for it in users.indexes()}
        self._judge(Promises({*dropped}, dropped=dropped).of_view(View(items, states, queries)))

    def _lose(self) -> None:
        self._strike(self._site.recover, self._site.abandon, self._site.found_again)
        if self._random.random() < 0.5:  # or else the application waits for the operator
            self._traffic()
        if self._random.random() < 0.3:
            self._cure_if_needed()
        if self._random.random() < 0.8:
            self._load()
        self._cure_if_needed()

    def _load(self) -> None:
        """Restore the last backup, or import the last export."""
        overwrite, is_import = self._random.random() < 0.3, self._random.random() < 0.4

        def load() -> None:
            self._note("imports" if is_import else "restores", f"{overwrite=}")
            if is_import:
                file, is_empty = io.BytesIO(self._export), not self._export
                backup.import_from(
                    self._operator, file, overwrite=overwrite, accept_missing=is_empty
                )
            else:
                backup.restore(
                    self._operator, self._folder, overwrite=overwrite, keep_existing=not overwrite
                )

        # A file gives its indexes to a bucket without a catalog.
        self._promises.needs_cure |= not self._has_catalog()
        try:
            self._attend(load)
        except UsageError as error:
            self._repeat_after_cure(load, error)
            self._promises.needs_cure = True
        self._traffic()
        self._cure_if_needed()

    def _repeat_after_cure(self, load: Callable[[], None], error: UsageError) -> None:
        """Follow the error of a load, and load again. A loss meanwhile may undo that cure, and a
        load that gets further may meet a unique index that the ring has forgotten."""
        losses = self.happened["losses within a step"]
        self._note("loads repeated", error)
        self._cure_if_needed()
        for name in sorted(FUNCTIONS & self._states().keys()):
            self._drop(name)
        # A unique index of the file that the ring has forgotten is given up by its name.
        for name in sorted(INDEXES.keys() - self._states().keys()):
            if f"'name': {name!r}" in str(error):
                self._drop(name)
        try:
            self._attend(load)
        except UsageError as again:
            is_next_obstacle = FORGOTTEN in str(again) and FORGOTTEN not in str(error)
            if is_next_obstacle or losses != self.happened["losses within a step"]:
                self._repeat_after_cure(load, again)
            elif not self._promises.needs_cure and "email" not in self._states():
                raise Finding(f"a load fails after its cure: {again}") from None

    def _cure_if_needed(self) -> None:
        while self._promises.needs_cure:
            losses = self.happened["losses within a step"]
            self._note("cures", sorted(self._wanted))
            for name in sorted(self._wanted):
                self._create(name)
            # Without any index, a drop is the cure that a refused write names.
            for name in sorted((self._states().keys() or {"city"}) - self._wanted):
                self._drop(name)
            self._promises.needs_cure = losses != self.happened["losses within a step"]
            if not self._promises.needs_cure:
                self._write()

    # --- the operator's calls ---------------------------------------------------------------------

    def _create(self, name: str) -> None:
        index, users = INDEXES[name], _users(self._operator, [name])
        self._promises.dropped.discard(name)
        for _ in range(ATTEMPTS):
            self._note("creations", name)
            try:
                if self._attend(lambda: users.create_index(index, timeout=60)):
                    self._promises.stored.add(name)
                    self._promises.ready.add(name)
                return
            except UniqueViolation as error:
                self._note("builds with duplicates", error.duplicates)
                self._delete([key for _, key in error.duplicates])
        raise Finding(f"a build names duplicates again after their removal: {name}")

    def _delete(self, keys: list[str]) -> None:
        users = _users(self._witness, self._states())
        for key in keys:
            try:
                users.delete(key)
            except UsageError as error:
                raise Finding(f"a duplicate cannot be deleted: {error}") from None

    def _drop(self, name: str) -> None:
        self._promises.ready.discard(name)
        self._note("drops", name)
        is_stored = name in self._states()
        users = self._operator.atomic(BUCKET)
        if self._attend(lambda: users.drop_index(name, timeout=60)) and is_stored:
            self._promises.dropped.add(name)

    def _attend(self, call: Callable[[], object]) -> bool:
        """Make a call with interludes, and repeat it after a death. Returns whether it met no loss,
        which excuses its error too."""
        if self._is_catalog_lost:  # from now on, the ring cannot know which names it once had
            self._promises.stored.clear()
            self._is_catalog_lost = False
        losses = self.happened["losses within a step"]
        while True:
            self._may_interrupt = True
            try:
                call()
                break
            except OperatorDied:
                self._may_interrupt = False
                self._note("operators that died")
                self._traffic()
            except UsageError, IndexNotReady, UniqueViolation:
                if losses == self.happened["losses within a step"]:
                    raise
                break
            finally:
                self._may_interrupt = False
        return losses == self.happened["losses within a step"]

    def _send_after_interlude(self, messages: list) -> list:
        if self._may_interrupt and self._random.random() < self._interlude_share:
            draw = self._random.random()
            if draw < 0.15:
                raise OperatorDied
            if draw < 0.22 and self._strike(self._site.recover, self._site.abandon):
                self._note("losses within a step")
            self._traffic()
        return self._send(messages)

    # --- losses -----------------------------------------------------------------------------------

    def _strike(self, *losses: Callable[[], bool]) -> bool:
        """Play one of these that the layout allows."""
        had_catalog, promises = self._has_catalog(), self._promises
        loss = next((it for it in self._random.sample(losses, len(losses)) if it()), None)
        if loss is None:
            return False
        self._note(loss.__name__, f"{len(self._ring)} members are left")
        if loss == self._site.found_again:
            promises.stored.clear()
            promises.dropped.clear()
        elif had_catalog and not self._has_catalog():
            self._note("lost catalogs")
            self._is_catalog_lost = True
            promises.stored &= promises.ready  # only these surely leave a trace, in the record
            promises.dropped.clear()
        promises.ready.clear()
        promises.needs_cure = True
        return True

    def _has_catalog(self) -> bool:
        return sort_key(BUCKET) in self._witness.atomic("dynamokv.catalog")
