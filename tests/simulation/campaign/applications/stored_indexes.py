"""A bucket whose stored indexes are created, dropped, and created again with other definitions,
while it is written and queried. Most writers declare no index, and some never read the catalog.

Callers that change an index die or freeze before any of their requests, and others finish their
work. ``checkers/stored_indexes.py`` judges the history. It learns the states of indexes from the
requests for the catalog, which are read as ``docs/formats/indexes.md`` describes them.

Rules, after healing:
    - Each build and each drop can be finished, unless the index has duplicates or odd items.
    - Each item has its entries in each ready index, and they do not expire before it.
    - A drop leaves no entry. After the last one, a writer that ignores the catalog is admitted.
"""

from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from math import inf
from typing import Final

import cbor2

from dynamokv import Index, errors, sort_key
from dynamokv.api.atomic import calls
from dynamokv.api.plumbing.replies import error_of
from dynamokv.records.intents import WriteIntent
from dynamokv.records.keys import atomic_name
from dynamokv.wire.messages import Cause
from dynamokv.wire.messages.atomic import ANY_VERSION, Action, AtomicDone, AtomicRequest
from tests.simulation.campaign.applications.transactions import (
    NOT_APPLIED,
    Caller,
    CallerDied,
    TransactionUsers,
)
from tests.simulation.campaign.checkers.stored_indexes import Event, IndexHistory, Lifetime, Query
from tests.simulation.campaign.tasks import pause
from tests.support.handles import scope_of

BUCKET: Final = "staff"
CATALOG: Final = atomic_name(b"dynamokv.catalog", sort_key(BUCKET).encode())

HOT_KEYS: Final = ("ada", "bob", "ordered")
COLD_KEYS: Final = ("eve", "joe", "kim", "lou", "max", "ned")
"""These are seldom written, because a later write would restore a missing entry."""

KEYS: Final = (*HOT_KEYS, *COLD_KEYS)
PLAIN_KEYS: Final = tuple(it for it in KEYS if it != "ordered")
COMMON: Final = ("x", "y")
RARE: Final = (*COMMON, "u", "v", "w")
"""The values of fields. They overlap, so that indexes of one name have entries in common."""

BY_FUNCTION: Final = Index("c", lambda it: it["home"]["city"], staged=True)
DEFINITIONS: Final = (
    Index("a", field="home.city", sort_by="age"),
    Index("a", each="tags", sort_by="age"),
    Index("a", field="mail", unique=True),
    Index("b", each="tags"),
    Index("b", field="mail", unique=True),
    Index("b", each="aliases", unique=True),
    BY_FUNCTION,
)
NAMES: Final = ("a", "b", "c")

ODD_CITY: Final = {"no": "text"}
SHORT_TTL, LONG_TTL = 0.5, 86_400.0

MISHAP_SHARE: Final = 0.012
"""Of the requests of a create or a drop, those before which its caller dies or freezes."""

FREEZE_SECONDS: Final = (0.3, 1.0, 2.5)
"""The last is enough for others to drop the index, and to create the next of its name."""

TIMEOUTS: Final = (None, 1.0, 1.0)
"""Of a create or a drop. One without a timeout has to end after healing."""

REFUSED: Final = (*NOT_APPLIED, errors.UsageError)

RARE_STATES: Final = tuple(
    f"stored indexes: {it}"
    for it in (
        *("built", "built for another caller", "built again under a name", "built with duplicates"),
        *("dropped", "operators that died", "operators that froze", "queries", "matches"),
        *("queries refused", "writes refused by a fence", "blind writes refused"),
        *("blind writes applied", "UniqueViolation", "UsageError", "compared after healing"),
        "created beside a cut",
    )
)


def values_of(path, item):
    """By which values an index of this field finds an item."""
    found = item["home"]["city"] if path in (None, "home.city") else item[path]
    return found if isinstance(found, list) else [found] * isinstance(found, str)


class Operator(Caller):
    """A caller that may also die or freeze between any two requests, while it ``is_frail``."""

    is_frail = False

    async def requests(self, messages):
        world, random = self._world, self._random
        if self.is_frail and world.chaos and random.random() < MISHAP_SHARE:
            if random.random() < 0.5:
                world.happened["stored indexes: operators that died"] += 1
                raise CallerDied
            world.happened["stored indexes: operators that froze"] += 1
            await pause(random.choice(FREEZE_SECONDS))
        return await super().requests(messages)


class StoredIndexUsers(TransactionUsers):
    """All users of that bucket in one run."""

    name = "stored indexes"
    evidence = "calls beside stored indexes"
    users = 2

    def __init__(self, world):
        super().__init__(world)
        self.history, self._numbers = IndexHistory(), count()
        self._ttls = (None,) if self.wrong_clocks else (None, None, None, SHORT_TTL, LONG_TTL)
        self._catalog = {"version": 0, "indexes": []}  # the latest that any caller has seen

    def begin(self):
        self.world.workload.observers.append(self._observe)
        if host := self.some_host():
            self.start(host.process, partial(self._batch_put, keys=COLD_KEYS[:3]))
        super().begin()

    def check(self):
        super().check()
        for text in self.history.findings():
            self.report(text)

    def start(self, at, job):
        self._callers.append(caller := Operator(self.world, self.host(at), self.random))
        caller.start(partial(self._run, partial(self._counted, job)))

    def mix(self):
        writes = {self._put: 5, self._put_twice: 1, self._delete: 1, self._expire: 1}
        writes |= {self._update: 1, self._swap: 1, self._batch_put: 1, self._clear: 0.3}
        changes = {self._create: 3, self._drop: 0.6, self._replace: 1, self._repair: 0.4}
        changes |= {
            self._create_beside_a_cut: 1.2 * ("partition" in dict(self.world.plan.families))
        }
        return writes | changes | {self._write_blindly: 2, self._query: 4, self._read: 1}

    def all_keys(self, kv):
        return ((_holder(kv.atomic(BUCKET), key), key) for key in KEYS)

    async def _counted(self, job, kv):
        try:
            await job(kv)
        except (errors.UniqueViolation, errors.UsageError, errors.IndexNotReady) as error:
            self._count(type(error).__name__)

    def _count(self, what, times=1):
        self.world.happened[f"{self.name}: {what}"] += times

    # --- the catalog, as its requests show it -----------------------------------------------------

    def _observe(self, _process, request):
        is_plain = type(request) is AtomicRequest and request.action in (Action.READ, Action.WRITE)
        is_catalog = is_plain and request.names == [CATALOG]
        if is_catalog and request.action == Action.WRITE:
            self._note_proposal(_decoded(request.content))

        def observe(reply):
            if Cause.INDEXED in getattr(reply, "cause", ()):
                self._count("writes refused by a fence")
            elif is_catalog and type(reply) is AtomicDone and reply.applied:
                self._note_catalog(_decoded(request.content or reply.content))

        return observe

    def _lifetime(self, stored):
        path = stored["field"] or stored["each"]
        new = Lifetime(
            stored["name"], partial(values_of, path), stored["unique"], stored["sort_by"]
        )
        return self.history.lifetimes.setdefault((stored["created"], new.name, path), new)

    def _note_proposal(self, catalog):
        # A caller that does not know the fence yet sends an index back to building, as a new one.
        kept = {id(self._lifetime(it)) for it in catalog["indexes"]}
        for (created, *_), index in self.history.lifetimes.items():
            if created < catalog["version"] and index.is_ready < inf and id(index) not in kept:
                index.may_be_dropped = min(index.may_be_dropped, self.world.now_ns)
        for stored in catalog["indexes"]:
            index = self._lifetime(stored)
            if stored["state"] == "ready":
                index.may_be_ready = min(index.may_be_ready, self.world.now_ns)
            elif stored["state"] == "dropping":
                index.may_be_dropped = min(index.may_be_dropped, self.world.now_ns)

    def _note_catalog(self, catalog):
        states = {id(self._lifetime(it)): it["state"] for it in catalog["indexes"]}
        for (created, *_), index in self.history.lifetimes.items():
            state = states.get(id(index), "dropping" if created <= catalog["version"] else "")
            if state == "ready":
                index.is_ready = min(index.is_ready, self.world.now_ns)
            elif state == "dropping":
                index.is_dropped = min(index.is_dropped, self.world.now_ns)
        if catalog["version"] >= self._catalog["version"]:
            self._catalog = catalog

    def _stored(self, name):
        """What is probably in the catalog under this name."""
        return next((it for it in self._catalog["indexes"] if it["name"] == name), None)

    # --- writes -----------------------------------------------------------------------------------

    def _bucket(self, kv):
        declares = self.random.random() < (0.7 if self._stored("c") else 0.15)
        return kv.atomic(BUCKET, indexes=[BY_FUNCTION] * declares)

    def _key(self):
        return self.random.choice(HOT_KEYS if self.random.random() < 0.6 else COLD_KEYS)

    def _item(self, key):
        """Half of them have the entries of the key's last write, and so take one write."""
        random, last = self.random, [it.item for it in self.history.events[key][-1:] if it.item]
        if last and random.random() < 0.5:
            return last[0] | {"number": next(self._numbers)}
        return {
            "number": next(self._numbers),
            "home": {"city": ODD_CITY if random.random() < 0.05 else random.choice(COMMON)},
            "age": random.choice((1, 2)),
            "mail": random.choice(RARE) if random.random() < 0.45 else None,
            "tags": random.sample(COMMON, random.randint(0, 2)),
            "aliases": random.sample(RARE, random.choice((0, 0, 0, 0, 1, 2))),
        }

    def _begin(self, key, item, ttl=None):
        event = self.history.add(key, item, self.world.now_ns)
        event.expires = ttl == SHORT_TTL
        return event

    @contextmanager
    def _ending(self, events):
        """Give these writes the outcome of the call in the block, which may add to them."""
        try:
            yield events
        except REFUSED:
            _refuse(events)
            raise
        for event in events:
            event.ended = self.world.now_ns

    async def _put(self, kv, key=None, request=None):
        key, ttl = key or self._key(), self.random.choice(self._ttls)
        with self._ending([event := self._begin(key, self._item(key), ttl)]):
            await _holder(self._bucket(kv), key).put(key, event.item, ttl=ttl, request=request)

    async def _put_twice(self, kv):
        """The second call has another value, so it has to be refused."""
        key, request = self._key(), f"request {next(self._numbers)}"
        await self._put(kv, key, request)
        await pause(self.random.choice((0.0, 0.3)))
        event = self._begin(key, self._item(key))
        event.is_refused = True
        await _holder(self._bucket(kv), key).put(key, event.item, request=request)

    async def _delete(self, kv):
        with self._ending([self._begin(key := self._key(), None)]):
            await _holder(self._bucket(kv), key).delete(key)

    async def _clear(self, kv):
        key = self.random.choice(COLD_KEYS)
        event = self._begin(key, None)
        await self._bucket(kv).clear(key[0])
        event.ended = self.world.now_ns

    async def _expire(self, kv):
        event, ttl = Event(self._key(), None, self.world.now_ns), self.random.choice(self._ttls)
        self.history.expiries += [event] * (ttl == SHORT_TTL)
        with self._ending([event]):
            await _holder(self._bucket(kv), event.key).expire(event.key, ttl)

    async def _update(self, kv):
        def change(_old):
            _refuse(events)  # the attempt before has lost
            events.append(self._begin(key, self._item(key)))
            return events[-1].item

        key = self._key()
        with self._ending([]) as events:
            await _holder(self._bucket(kv), key).update(key, change, renew=True)

    async def _swap(self, kv):
        async def swap(tx):
            _refuse(events)
            found = [await tx[_holder(bucket, it)].pop(it) for it in keys]
            for key, old in zip(keys, reversed(found), strict=True):
                events.append(self._begin(key, old and old | {"number": next(self._numbers)}))
                if old:
                    await tx[_holder(bucket, key)].put(key, events[-1].item)

        bucket, keys = self._bucket(kv), self.random.sample(KEYS[:5], 2)
        with self._ending([]) as events:
            await kv.transact(swap)

    async def _batch_put(self, kv, keys=()):
        keys = keys or self.random.sample(PLAIN_KEYS, 2)
        events = [self._begin(key, self._item(key)) for key in keys]
        result = await self._bucket(kv).batch_put({it.key: it.item for it in events}, partial=True)
        for event in events:
            event.is_refused = isinstance(result.errors.get(event.key), REFUSED)
            event.ended = inf if event.key in result.errors else self.world.now_ns

    async def _write_blindly(self, kv):
        """A put, a delete or a transaction that ignores the catalog. A refusal of its only request
        shows that it was not applied."""
        key = self.random.choice(PLAIN_KEYS)
        event = self._begin(key, self._item(key) if self.random.random() < 0.8 else None)
        reply = await self._send_blindly(kv, key, event.item)
        if type(reply) is AtomicDone:
            event.ended = self.world.now_ns if reply.applied else inf
            self._count("blind writes applied", reply.applied)
        elif Cause.INDEXED in reply.cause:
            event.is_refused = True
            self._count("blind writes refused")

    async def _send_blindly(self, kv, key, item):
        async def send(action, content, expected=ANY_VERSION):
            options = action, content, expected, 0, False, self.random.randbytes(16), False
            request = AtomicRequest(0, 0, scope.budget_ms, [name], *options)
            return (await kv.session.requests([request]))[0]

        scope = scope_of(kv.atomic(BUCKET))
        name, content = scope.name(key), calls.encode(scope, item) if item else b""
        if self.random.random() < 0.6:
            return await send(Action.WRITE, content)
        intent = WriteIntent(self.random.randbytes(16), name, [], 1_000, new=content)
        held = await send(Action.HOLD, intent.encode())
        is_held = type(held) is AtomicDone
        return await send(Action.COMMIT, intent.id, held.version) if is_held else held

    # --- reads ------------------------------------------------------------------------------------

    async def _read(self, kv, key=None):
        key, began = key or self._key(), self.world.now_ns
        entry = await _holder(kv.atomic(BUCKET), key).read(key)
        self.history.add(key, entry.value, began, self.world.now_ns)
        return entry

    async def _query(self, kv, name=None, value=None):
        name = name or self.random.choice([it["name"] for it in self._catalog["indexes"]] or NAMES)
        value, began = value or self.random.choice(COMMON * 2 + RARE), self.world.now_ns
        bucket = kv.atomic(BUCKET, indexes=[BY_FUNCTION] * (name == "c"))
        try:
            found = [(it.key, it.value) async for it in bucket.query(name, value)]
        except errors.DynamoKVError:
            self._count("queries refused")
            raise
        self.history.queries.append(Query(name, value, began, self.world.now_ns, found))
        self._count("queries")
        self._count("matches", len(found))

    # --- changes of indexes -----------------------------------------------------------------------

    def _timeout(self, kv):
        """A worker may lose its member permanently, and would then wait for ever."""
        return self.random.choice(TIMEOUTS[kv.session.process in self.world.workers :])

    async def _create(self, kv, index=None):
        index = index or self.random.choice(DEFINITIONS)
        if (stored := self._stored(index.name)) and self.random.random() < 0.8:
            index = _definition_of(stored)
        began, kv.session.is_frail = self.world.now_ns, True
        try:
            await kv.atomic(BUCKET).create_index(index, timeout=self._timeout(kv))
        except errors.UniqueViolation:
            self._count("built with duplicates")
            raise
        kv.session.is_frail = False
        self._note_built(index, began, is_taken_over=bool(stored))
        for value in COMMON:
            await self._query(kv, index.name, value)

    async def _create_beside_a_cut(self, kv):
        """Chance alone would seldom leave a proposal on one owner just before a build."""
        world, key = self.world, self.random.choice(COLD_KEYS)
        name = atomic_name(BUCKET.encode(), key.encode())
        owners = world.owners_of(name)[1] if world.record() else ()
        if owners and owners[0] in world.callers() and owners[0] is not kv.session.process:
            sides = [owners[0].address], [it for it in world.addresses() if it != owners[0].address]
            world.network.partition(*sides)
            world.after(self.random.choice((0.3, 0.8)), partial(world.network.reunite, *sides))
            self.start(owners[0], partial(self._put, key=key))
            self._count("created beside a cut")
        unused = [it for it in DEFINITIONS if not self._stored(it.name)]
        await (self._create(kv, self.random.choice(unused)) if unused else self._replace(kv))

    def _note_built(self, index, began, *, is_taken_over):
        named = {key: it for key, it in self.history.lifetimes.items() if it.name == index.name}
        same = [it for key, it in named.items() if key[2] == (index.field or index.each)]
        if not any(it.may_serve(began, self.world.now_ns) for it in same):
            self.report(f"the creation of {index} has returned, but it was never ready meanwhile")
        elif any(it.is_ready > began and it.is_ready < inf for it in same):
            self._count("built")
            self._count("built for another caller", is_taken_over)
            self._count(
                "built again under a name", any(it.is_dropped < began for it in named.values())
            )

    async def _drop(self, kv, name=None):
        name = name or self.random.choice([it["name"] for it in self._catalog["indexes"]] or NAMES)
        stored, kv.session.is_frail = self._stored(name), True
        await kv.atomic(BUCKET).drop_index(name, timeout=self._timeout(kv))
        self._count("dropped", bool(stored))

    async def _replace(self, kv):
        index = self.random.choice(DEFINITIONS)
        await self._drop(kv, index.name)
        await self._create(kv, index)

    async def _repair(self, kv):
        kv.session.is_frail = True
        await kv.atomic(BUCKET).check_index(self.random.choice(NAMES[:2]), repair=True)

    # --- after healing ----------------------------------------------------------------------------

    async def judge(self, kv):
        try:
            await self._judge(kv)
        except (errors.UniqueViolation, errors.UsageError, errors.IndexNotReady) as error:
            self.report(f"all is healed, and a call raises {error!r}")

    async def _judge(self, kv):
        await pause(SHORT_TTL)
        bucket = kv.atomic(BUCKET, indexes=[BY_FUNCTION])
        await bucket.indexes()
        for stored in self._catalog["indexes"]:
            await self._finish_work(kv, stored)
        ready = [it for it in self._catalog["indexes"] if it["state"] == "ready"]
        entries = {it["name"]: await _entries(kv, it["name"]) for it in ready}
        items = {key: await self._read(kv, key) for key in KEYS}
        for stored in ready:
            await self._compare(kv, stored, items, entries[stored["name"]])
        for name in [it["name"] for it in self._catalog["indexes"]] or NAMES[:1]:
            await bucket.drop_index(name)
            if self._catalog["version"] and name in entries and (left := await _entries(kv, name)):
                self.report(f"the drop of {name} has left the entries {left}")
        reply = await self._send_blindly(kv, "nobody", None)
        if type(reply) is not AtomicDone and Cause.INDEXED in reply.cause:
            self.report(f"no index is left, and a plain write is refused: {error_of(reply)}")

    async def _finish_work(self, kv, stored):
        bucket = kv.atomic(BUCKET, indexes=[BY_FUNCTION])
        if stored["state"] == "dropping":
            await bucket.drop_index(stored["name"])
        elif stored["state"] == "building":
            with suppress(errors.UniqueViolation, errors.IndexNotReady):
                await bucket.create_index(_definition_of(stored))
                return
            items = [(await self._read(kv, key)).value for key in KEYS]
            if any(_is_odd(stored, it) for it in items):
                return
            values = [it for item in items if item for it in self._lifetime(stored).values_of(item)]
            if len({*values}) == len(values):
                self.report(f"the build of {stored} finds duplicates among {values}")

    async def _compare(self, kv, stored, items, entries):
        self._count("compared after healing")
        for value in RARE if stored["unique"] else COMMON:
            await self._query(kv, stored["name"], value)
        for key, item in items.items():
            if _is_odd(stored, item.value):
                self.report(f"{stored} is ready without {key}: {item}")
            for value in self._lifetime(stored).values_of(item.value) if item.version else ():
                order = sort_key(item.value["age"]) if stored["sort_by"] else ""
                if entries.get((value, order, key), -1.0) < (item.ttl or inf):
                    self.report(f"{key} lacks a lasting entry in {stored}: {item}, {entries}")


def _holder(bucket, key):
    """The bucket object that has a key. One is an item under a partition key."""
    return bucket.ordered("p") if key == "ordered" else bucket


def _is_odd(stored, item):
    is_by_city = (stored["field"] or stored["each"]) in (None, "home.city")
    return bool(item) and is_by_city and item["home"]["city"] == ODD_CITY


def _refuse(events):
    for event in events:
        event.is_refused = True


def _decoded(content):
    """A catalog, without the names that it only remembers as dropped."""
    catalog = cbor2.loads(content[1:])
    is_dropped = ("dropping", True)
    stored = [it for it in catalog["indexes"] if (it["state"], it["was_declared"]) != is_dropped]
    return catalog | {"indexes": stored}


def _definition_of(stored):
    wanted = stored["name"], stored["field"], stored["each"]
    return next(it for it in DEFINITIONS if (it.name, it.field, it.each) == wanted)


async def _entries(kv, name):
    """The ttl of each entry of an index, by its partition key, its sort key and its item's key."""
    found = {}
    for value in RARE:
        entries = kv.atomic("dynamokv.indexes").ordered(sort_key(BUCKET, name, value))
        async for entry_key in entries.keys():
            if (entry := await entries.read(entry_key)).version:
                key = next(it for it in KEYS if entry.value.endswith(it.encode()))
                found[value, entry_key.partition(" ")[0], key] = entry.ttl or inf
    return found
