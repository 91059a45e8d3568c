"""Random functions over all calls of ``tx``, with failing keys and conflicts, beside a dict.

It uses only the public API, so that it also runs against earlier releases.
"""

import asyncio
import json
from collections import Counter
from contextvars import Context
from inspect import isawaitable
from random import Random
from types import SimpleNamespace

import pytest

import dynamokv
from dynamokv.testing import Ring

BUCKETS = ("plain", "items", "unique")
KEYS = [*"abcd"]
UNREADABLE, INVALID = "other serializer", ""
TOO_LARGE = bytes(2**20 + 1)
INDEXES = [dynamokv.Index("value", int, unique=True)]
JSON = SimpleNamespace(dumps=lambda it: json.dumps(it).encode(), loads=json.loads)


class Refused(Exception):
    """The model's error, and that of a function which gives up."""


class Model:
    """One bucket. A call that raises has changed nothing."""

    def __init__(self, values, *, is_unique):
        self.values, self._is_unique = dict(values), is_unique

    def get(self, key):
        if key in (UNREADABLE, INVALID):
            raise Refused
        return self.values.get(key)

    def put(self, key, value):
        is_taken = value in (it for other, it in self.values.items() if other != key)
        if key == INVALID or value is TOO_LARGE or (self._is_unique and is_taken):
            raise Refused
        self.values[key] = value

    def add(self, key, value):
        if value is not TOO_LARGE and key in self.values:
            return False
        self.put(key, value)
        return True

    def compare_and_set(self, key, value):
        self.put(key, value)
        return True

    def pop(self, key):
        self.get(key)
        return self.values.pop(key, None)

    def delete(self, key):
        return self.pop(key) is not None

    def incr(self, key, delta):
        self.put(key, (self.get(key) or 0) + delta)
        return self.values[key]

    def decr(self, key, delta):
        return self.incr(key, -delta)

    def expire(self, key):
        return self.get(key) is not None

    read, update = get, incr


def draw_call(random):
    """The name of a method, and its arguments."""

    def key(*odd):
        return random.choice([*KEYS * 4, INVALID, *odd])

    def value():
        return TOO_LARGE if random.random() < 0.04 else random.randrange(6)

    return random.choice(
        [
            (random.choice(["get", "read"]), key(UNREADABLE)),
            (random.choice(["pop", "delete", "expire"]), key()),
            (random.choice(["put", "add", "compare_and_set"]), key(), value()),
            (random.choice(["incr", "decr", "update"]), key(), random.randrange(1, 3)),
            ("batch_get", [key(UNREADABLE) for _ in range(3)]),
            ("batch_delete", [key() for _ in range(2)]),
            ("batch_put", {key(): value() for _ in range(2)}),
        ]
    )


def expected_of(script, state):
    """The function's result and the state after it; None if it fails."""
    models = {name: Model(state[name], is_unique=name == "unique") for name in BUCKETS}
    results = []
    for bucket, is_careful, method, *arguments in script:
        if method == "raise":
            return None
        call = getattr(models[bucket], method.removeprefix("batch_"))
        if method == "batch_put":
            each = [*arguments[0].items()]
        elif method.startswith("batch_"):
            each = [[it] for it in dict.fromkeys(arguments[0])]
        else:
            each = [arguments]
        found = {}
        for its in each:
            try:
                found[its[0]] = call(*its)
            except Refused:
                if not is_careful:
                    return None
        results.append(found)
    return results, {name: it.values for name, it in models.items()}


async def done(result):
    return await result if isawaitable(result) else result


async def outcome_of(bucket, is_careful, method, key, *more):
    """By key, in the terms of the model. Only a careful function looks at errors."""
    if method.startswith("batch_"):
        result = await done(getattr(bucket, method)(key, partial=is_careful))
        return dict.fromkeys(result) if method == "batch_put" else {**result}
    try:
        if method == "update":
            return {key: await done(bucket.update(key, lambda it: it + more[0], default=0))}
        if method == "compare_and_set":
            more = (*more, (await done(bucket.read(key))).version)
        result = await done(getattr(bucket, method)(key, *more))
    except dynamokv.DynamoKVError:
        if is_careful:
            return {}
        raise
    return {key: None if method == "put" else result.value if method == "read" else result}


class Game:
    """The buckets of one test, with the state that they should have."""

    def __init__(self, ring, name, random):
        self._kv, self._random, self.happened = ring[0], random, Counter()
        self._buckets, self._rivals = self._of(ring[0], name), self._of(ring.client(), name)
        self._state = {it: {} for it in BUCKETS}
        for bucket in self._of(ring.client(serializer=JSON), name, indexes=[]).values():
            bucket[UNREADABLE] = "text"
        # The unreadable item keeps the index building, and writers keep it all the same.
        with pytest.raises(dynamokv.IndexNotReady):
            self._buckets["unique"].create_index(INDEXES[0])

    @staticmethod
    def _of(kv, name, indexes=INDEXES):
        return {
            "plain": kv.atomic(name),
            "items": kv.atomic(name).ordered("items"),
            "unique": kv.atomic(f"{name} unique", indexes=indexes),
        }

    def play(self):
        random, script = self._random, []
        for _ in range(random.randrange(1, 6)):
            bucket, call = random.choice(BUCKETS), draw_call(random)
            if (bucket, call[0]) == ("unique", "batch_put"):  # its keys have no order
                call = "batch_put", dict([*call[1].items()][:1])
            script.append((bucket, random.random() < 0.5, *call))
        script += [("plain", False, "raise")] * (random.random() < 0.1)
        self._conflicts, self._runs = random.choice([0, 1, 2]), 0
        try:
            result = self._transact(script)
        except dynamokv.DynamoKVError, Refused:
            result = None
        # Each rival has written before the transaction ended.
        expected, self._state = expected_of(script, self._state) or (None, self._state)
        stored = {name: it.batch_get(KEYS) for name, it in self._buckets.items()}
        state = {name: {key: it.get(key) for key in KEYS} for name, it in self._state.items()}
        assert (result, stored) == (expected, state), repr(script).replace("\\x00", "")
        self.happened["fails" if result is None else "commits", self._runs > 1] += 1

    def _transact(self, script):
        def blocking(tx, script):
            with pytest.raises(StopIteration) as end:
                self._function(tx, script).send(None)
            return end.value.value

        if self._random.random() < 0.5:
            return self._kv.transact(blocking, script)
        return asyncio.run(self._kv.asyncio.transact(self._function, script))

    async def _function(self, tx, script):
        self._runs, results = self._runs + 1, []
        for name, is_careful, method, *arguments in script:
            if method == "raise":
                raise Refused
            bucket = tx[self._buckets[name]]
            results.append(await outcome_of(bucket, is_careful, method, *arguments))
            if self._conflicts and (keys := [it for it in KEYS if it in results[-1]]):
                self._conflicts -= 1
                Context().run(self._interfere, name, self._random.choice(keys))
        return results

    def _interfere(self, name, key):
        value = self._random.randrange(100, 10**9)
        self._state[name][key] = self._rivals[name][key] = value


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(it, marks=pytest.mark.slow) for it in range(1, 4))]
)
def test_each_result_is_that_of_the_model(seed):
    with Ring(3 if seed % 2 else 1, partitions=4, seed=seed) as ring:
        game = Game(ring, "drawn", Random(seed))
        for _ in range(250 if seed else 40):
            game.play()
    assert len(game.happened) == 4, game.happened
