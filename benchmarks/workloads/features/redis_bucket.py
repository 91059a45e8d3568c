"""The calls of a bucket, as a user of Redis would write them. Each write waits for one replica."""

from __future__ import annotations

import pickle
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

import pydantic

from benchmarks.workloads.features.steps import Steps, listed

type Command = Sequence[Any]

dumps: Final = pickle.dumps
loads: Final = pickle.loads


def write(redis: Any, *commands: Command) -> Any:
    """The commands and ``WAIT``, in one round trip."""
    pipeline = redis.pipeline(transaction=False)
    for command in (*commands, ("WAIT", 1, 0)):
        pipeline.execute_command(*command)
    return pipeline.execute()


def flat(items: Mapping[str, Any], prefix: str = "", encode: Any = dumps) -> list[Any]:
    """The arguments of ``MSET`` or ``HSET``."""
    return [it for key, value in items.items() for it in (prefix + key, encode(value))]


class RedisBucket:
    """The keys with one prefix. Values are pickled, or with a ``type`` are pydantic's JSON."""

    def __init__(self, redis: Any, name: str, type: Any = None) -> None:
        self._redis, self.prefix = redis, f"{name}:"
        typed = pydantic.TypeAdapter(type) if type else None
        self._dumps: Callable[[Any], bytes] = typed.dump_json if typed else dumps
        self._loads: Callable[[bytes], Any] = typed.validate_json if typed else loads

    def get(self, key: str) -> Steps[Any]:
        data = yield self._redis.get(self.prefix + key)
        return data and self._loads(data)

    def put(self, key: str, value: Any) -> Any:
        return write(self._redis, ("SET", self.prefix + key, self._dumps(value)))

    def delete(self, key: str) -> Any:
        return self.batch_delete([key])

    def incr(self, key: str) -> Any:
        return write(self._redis, ("INCR", self.prefix + key))

    def update(self, key: str, change: Callable[[Any], Any]) -> Steps[None]:
        return self.transact([key], lambda old: [self.putting({key: change(old[0])})])

    def transact(
        self, keys: Iterable[str], change: Callable[[list[Any]], Iterable[Command]]
    ) -> Steps[None]:
        """``WATCH`` and read the keys, and run the commands that ``change`` makes of the values."""
        pipeline, names = self._redis.pipeline(), [self.prefix + key for key in keys]
        yield pipeline.watch(*names)
        values = [self._loads(data) for data in (yield pipeline.mget(names))]
        pipeline.multi()
        for command in change(values):
            pipeline.execute_command(*command)
        yield pipeline.execute()
        yield self._redis.wait(1, 0)

    def putting(self, items: Mapping[str, Any]) -> Command:
        return ("MSET", *flat(items, self.prefix, self._dumps))

    def batch_put(self, items: Mapping[str, Any]) -> Any:
        return write(self._redis, self.putting(items))

    def batch_get(self, keys: Iterable[str]) -> Steps[dict[Any, Any]]:
        return self._values([self.prefix + key for key in keys])

    def batch_delete(self, keys: Iterable[str]) -> Any:
        return write(self._redis, ("DEL", *(self.prefix + key for key in keys)))

    def keys(self) -> Any:
        return self._redis.scan_iter(f"{self.prefix}*", count=1000)

    def items(self) -> Steps[Any]:
        return (yield self._values((yield listed(self.keys()))))

    def rewrite(self) -> Steps[int]:
        items = yield self.items()
        names = {name.decode(): value for name, value in items.items()}
        yield write(self._redis, ("MSET", *flat(names, "", self._dumps)))
        return len(items)

    def clear(self) -> Steps[None]:
        yield write(self._redis, ("DEL", *(yield listed(self.keys()))))

    def estimated_count(self) -> Any:
        return self._redis.dbsize()

    def _values(self, names: Sequence[Any]) -> Steps[dict[Any, Any]]:
        return dict(zip(names, map(self._loads, (yield self._redis.mget(names))), strict=True))
