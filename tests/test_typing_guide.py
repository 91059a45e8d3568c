"""The steps of ``docs/guides/typing.md`` change a class, with old and new processes side by side.

The page marks each step, as in ``<!-- add: deploy -->``, and the test runs the code below the mark.
"""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from itertools import count
from random import Random
from textwrap import dedent
from threading import Event
from typing import Annotated
from uuid import UUID

import pydantic
import pytest

import dynamokv
from dynamokv import Index, UniqueViolation
from tests.documents import ROOT
from tests.waiting import SECONDS

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/guides/typing.md").read_text("utf-8")
NAMES = {
    name: getattr(pydantic, name) for name in re.findall(r"\w+", PAGE) if name in dir(pydantic)
}
NAMES |= {"Annotated": Annotated, "UUID": UUID, "Index": Index}
MEANINGS = {"owner": "owner", "user": "owner", "serial": "serial", "uid": "serial", "site": "site"}
BUSY_KEYS, TURNS, TTL = 5, 16, 10_000


def steps(mark):
    """The last word of each mark that matches, and the code below it."""
    found = re.findall(rf"<!-- ({mark}) -->.*?```py\n(.*?)```", PAGE, re.DOTALL)
    assert found
    return [(name.rpartition(" ")[2], dedent(code)) for name, code in found]


def run(code, **names):
    exec(code, names := NAMES | names | {"__name__": __name__})  # noqa: S102
    return names


class Site:
    """Two processes that use the same items, and what each item must hold by the meaning of its
    fields. A meaning that an item lacks reads as the class's default."""

    def __init__(self, clients, is_atomic):
        self.clients, self.is_atomic = clients, is_atomic
        self.rng, self.numbers = Random(1), count()
        self.classes = [run(steps("start")[0][1])["Device"]] * 2
        self.items, self.queried, self.queries = {}, {}, 0
        for at in range(20):
            self.put(0, f"k{at}")

    def bucket(self, process, **options):
        options = {"type": self.classes[process]} | options
        if self.is_atomic:
            return self.clients[process].atomic("devices", **options)
        return self.clients[process].bucket("devices", resolver="latest", **options)

    def drawn(self, process):
        """New values for all fields of a process's class."""
        fields = self.classes[process].model_fields
        return {name: str(UUID(int=next(self.numbers))) for name in fields}

    def put(self, process, key):
        fields = self.drawn(process)
        self.bucket(process).put(key, self.classes[process](**fields), ttl=TTL)
        self.items[key] = {MEANINGS[name]: value for name, value in fields.items()}

    def change(self, process, key):
        """Change one field, by one of the writes that follow a read."""
        devices = self.bucket(process)
        name, value = self.rng.choice([*self.drawn(process).items()])

        def changed(device):
            return type(device)(**dict(device) | {name: value})

        found = devices.read(key)
        ways = [lambda: devices.update(key, changed)]
        if self.is_atomic:
            ways.append(
                lambda: self.clients[process].transact(
                    lambda tx: tx[devices].put(key, changed(tx[devices][key]), ttl=TTL)
                )
            )
        else:
            ways.append(
                lambda: devices.put(key, changed(found.value), context=found.context, ttl=TTL)
            )
        self.rng.choice(ways)()
        self.items[key][MEANINGS[name]] = value

    def check(self, process, key):
        devices, kind = self.bucket(process), self.classes[process]
        device = devices[key]
        for name, field in kind.model_fields.items():
            value = getattr(device, name)
            assert str(value) == self.items[key].get(MEANINGS[name], field.default)
            if name in self.queried:
                assert key in [it.key for it in devices.query(name, value)]
                self.queries += 1
            if self.queried.get(name):  # it is unique
                with pytest.raises(UniqueViolation):
                    devices.put("twin", kind(**self.drawn(process) | {name: value}))

    def take_turns(self, turns=TURNS):
        """Most items are never written, so that only a rewrite changes their form."""
        for turn in range(turns):
            key = f"k{self.rng.randrange(BUSY_KEYS)}"
            self.rng.choice([self.put, self.change, self.change])(turn % 2, key)
            self.check(1 - turn % 2, key)
            self.check(turn % 2, self.rng.choice([*self.items]))

    def deploy(self, code):
        for process in range(2):
            self.classes[process] = run(code)["Device"]
            self.take_turns()

    def call(self, code):
        """Run it in a third process, while the others go on."""
        for name in re.findall(r'drop_index\("(\w+)"', code):
            del self.queried[name]
        devices, done = self.bucket(-1), Event()

        def work():
            """A read of an ordinary key may show its earlier value during a rewrite."""
            while not done.is_set():
                if self.is_atomic:
                    self.take_turns(2)
                else:
                    self.put(0, f"k{self.rng.randrange(BUSY_KEYS)}")

        with ThreadPoolExecutor(1) as pool:
            working = pool.submit(work)
            try:
                run(code, devices=devices, kv=self.clients[-1])
            finally:
                done.set()
            working.result()
        if self.is_atomic:
            self.queried = {it.name: it.unique for it in devices.indexes()}
        self.take_turns()


@pytest.mark.parametrize(
    ("change", "is_atomic", "indexed"),
    [
        *((it, True, "") for it in ("add", "remove", "rename", "retype")),
        *((it, False, "") for it in ("add", "remove", "rename", "retype")),
        ("add", True, "serial"),
        ("remove", True, "owner"),
        ("rename", True, "serial"),
        ("move", True, "serial"),
        ("validate", True, "serial"),
    ],
)
def test_a_field_is_changed_under_load(change, is_atomic, indexed):
    with dynamokv.join("127.0.0.1:0", partitions=4) as kv, ExitStack() as stack:
        connect = partial(dynamokv.connect, [kv.address], timeout=SECONDS)
        site = Site([stack.enter_context(connect()) for _ in range(3)], is_atomic)
        if indexed:
            site.call(f"devices.create_index(Index({indexed!r}, field={indexed!r}, unique=True))")
        for step, code in steps(rf"{change}: \w+"):
            if step == "deploy":
                site.deploy(code)
            elif step == "call" or indexed:
                site.call(code)
        assert bool(site.queries) == bool(indexed)
        plain = site.bucket(0, type=None)
        types = {name: it.annotation for name, it in site.classes[0].model_fields.items()}
        assert {*plain.keys()} == site.items.keys()
        for key, stored in plain.items():
            assert {name: type(value) for name, value in stored.items()} == types
            assert 0 < plain.read(key).ttl <= TTL
            site.check(0, key)
