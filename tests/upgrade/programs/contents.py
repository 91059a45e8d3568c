"""Data of every kind, which the release that first had the kind can write, and this one checks.

``write`` runs in any release. ``check`` only reads, and ``use`` builds on what it finds.
"""

from operator import itemgetter
from random import Random

import dynamokv

HOUR = 3600
SECONDS = 20

WRITTEN = {f"key {it}": [it, Random(it).randbytes(4000)] for it in range(100)}
"""More than a small memtable holds, so that some are in tables, and some in the log."""
DELETED = [*WRITTEN][::10]
ODD = {"": None, "text": "é\0", "number": -(2**70), "nested": {"a": [1.5, True, b"\xff"]}}


def raises(error, function, *arguments):
    try:
        function(*arguments)
    except error:
        return True
    return False


class Values:
    since = "0.1.0a"

    def write(self, kv):
        values = kv.bucket("values")
        for key, value in WRITTEN.items():
            values.put(key, value)
        for key in DELETED:
            values.delete(key)
        kv.put("no bucket", "first")
        kv.put("no bucket", ODD)

    def check(self, kv):
        left = {key: value for key, value in WRITTEN.items() if key not in DELETED}
        assert dict(kv.bucket("values").items()) == left
        assert [kv.bucket("values").get(key) for key in DELETED] == [None] * len(DELETED)
        assert kv.read("no bucket").values == [ODD]

    def use(self, kv):
        for key in "key 0", "key 1":
            kv.bucket("values").put(key, "later")
            assert kv.bucket("values").read(key).values == ["later"]


class Siblings:
    since = "0.1.0a"

    def write(self, kv):
        nothing = kv.read("cart").context
        for value in "tea", "milk":
            kv.put("cart", value, context=nothing)

    def check(self, kv):
        assert sorted(kv.read("cart").values) == ["milk", "tea"]

    def use(self, kv):
        kv.put("cart", "both", context=kv.read("cart").context)
        assert kv.read("cart").values == ["both"]


class Expiry:
    since = "0.1.0a"

    def write(self, kv):
        kv.put("expired", 1, ttl=0.001)
        kv.put("expiring", 2, ttl=HOUR)

    def check(self, kv):
        assert (kv.get("expired"), kv.get("expiring")) == (None, 2)
        assert HOUR / 2 < kv.read("expiring").ttl <= HOUR

    def use(self, kv):
        kv.put("expired", 3)
        assert kv.get("expired") == 3


class AtomicKeys:
    since = "0.1.0b"

    def write(self, kv):
        keys = kv.atomic("atomic")
        for _ in range(3):
            keys.incr("visits")
        keys.add("name", "ada", ttl=HOUR)
        keys.put("deleted", 1)
        keys.delete("deleted")

    def check(self, kv):
        assert dict(kv.atomic("atomic").items()) == {"visits": 3, "name": "ada"}
        assert HOUR / 2 < kv.atomic("atomic").read("name").ttl <= HOUR

    def use(self, kv):
        keys = kv.atomic("atomic")
        assert (keys.incr("visits"), keys.add("name", "bob"), keys.add("deleted", 2)) == (4, 0, 1)


class Sets:
    since = "0.1.0"

    def write(self, kv):
        kv.sets("sets").add("ada", "tea", "milk", "pen")
        kv.sets("sets").discard("ada", "tea")

    def check(self, kv):
        assert dict(kv.sets("sets").items()) == {"ada": {"milk", "pen"}}

    def use(self, kv):
        kv.sets("sets").add("ada", "tea")
        kv.sets("sets").discard("ada", "pen")
        assert kv.sets("sets").get("ada") == {"milk", "tea"}


class CachedResults:
    """One of them is a large entry, which is stored in parts."""

    since = "0.2.0"
    sizes = 10, 1_200_000

    def results(self, kv, seed):
        noise = kv.cached(ttl=HOUR, name="noise")(lambda size: Random(seed).randbytes(size))
        return noise, [noise(size) for size in self.sizes]

    def expected(self, seed):
        return [Random(seed).randbytes(size) for size in self.sizes]

    def write(self, kv):
        self.results(kv, seed=1)

    def check(self, kv):
        assert self.results(kv, seed=2)[1] == self.expected(seed=1)

    def use(self, kv):
        self.results(kv, seed=2)[0].invalidate_all()
        assert self.results(kv, seed=3)[1] == self.expected(seed=3)


class Counters:
    since = "0.6.0"

    def write(self, kv):
        for amount in 5, 4, -2:
            kv.counters("counters").incr("home", amount)

    def check(self, kv):
        assert dict(kv.counters("counters").items()) == {"home": 7}

    def use(self, kv):
        kv.counters("counters").incr("home")
        assert kv.counters("counters").get("home") == 8


class Items:
    since = "0.6.0"

    def room(self, kv):
        return kv.bucket("chat").ordered("lobby")

    def write(self, kv):
        for key in "cadb":
            self.room(kv).put(key, key.upper())
        self.room(kv).delete("c")

    def check(self, kv):
        assert [*self.room(kv).items()] == [("a", "A"), ("b", "B"), ("d", "D")]

    def use(self, kv):
        self.room(kv).put("c", "again")
        assert [*self.room(kv).keys()] == [*"abcd"]


class AtomicItems(Items):
    since = "0.7.0"

    def room(self, kv):
        return kv.atomic("chat").ordered("lobby")


class Transactions:
    since = "0.7.0"

    def write(self, kv):
        bank = kv.atomic("accounts")
        kv.transact(lambda tx: [tx[bank].decr("ada"), tx[bank].incr("bob")], timeout=SECONDS)

    def check(self, kv):
        assert dict(kv.atomic("accounts").items()) == {"ada": -1, "bob": 1}

    def use(self, kv):
        self.write(kv)
        assert dict(kv.atomic("accounts").items()) == {"ada": -2, "bob": 2}


class StoredIndexes:
    since = "0.8.0"

    def users(self, kv):
        return kv.atomic("users")

    def write(self, kv):
        self.users(kv).create_index(dynamokv.Index("mail", field="mail", unique=True))
        self.users(kv).put("ada", {"mail": "a@x"})

    def check(self, kv):
        assert [it.key for it in self.users(kv).query("mail", "a@x")] == ["ada"]

    def use(self, kv):
        assert raises(dynamokv.UniqueViolation, self.users(kv).put, "bob", {"mail": "a@x"})
        self.users(kv).put("bob", {"mail": "b@x"})
        assert [it.key for it in self.users(kv).query("mail", "b@x")] == ["bob"]


class DeclaredIndexes(StoredIndexes):
    """Earlier releases kept the entries of an index that was never stored."""

    since = "0.7.0"

    def index(self):
        return dynamokv.Index("mail", itemgetter("mail"), unique=True)

    def users(self, kv):
        return kv.atomic("guests", indexes=[self.index()])

    def write(self, kv):
        self.users(kv).put("ada", {"mail": "a@x"})

    def check(self, kv):
        assert dict(kv.atomic("guests").items()) == {"ada": {"mail": "a@x"}}

    def use(self, kv):
        self.users(kv).create_index(self.index())
        super().check(kv)
        super().use(kv)


KINDS = [
    *(Values(), Siblings(), Expiry(), AtomicKeys(), Sets(), CachedResults(), Counters()),
    *(Items(), AtomicItems(), Transactions(), DeclaredIndexes(), StoredIndexes()),
]


PRESENT_KINDS = [it for it in KINDS if type(it) is not DeclaredIndexes]
"""Those that this release writes too."""


def write(kv, kinds):
    for kind in kinds:
        kind.write(kv)


def check(kv, kinds):
    for kind in kinds:
        kind.check(kv)


def use(kv, kinds):
    """Build on these kinds, and begin with all others: every present feature works."""
    others = [it for it in PRESENT_KINDS if type(it) not in map(type, kinds)]
    write(kv, others)
    check(kv, others)
    for kind in *kinds, *others:
        kind.use(kv)
