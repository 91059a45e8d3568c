"""The usual requests: in the core alone, in a whole member, and in a whole ring."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Final

from benchmarks.harness.calls import VALUE
from benchmarks.micro import samples
from dynamokv.merkle.tree import Tree
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Write
from dynamokv.protocol.base.process_state import ProcessState, Settings
from dynamokv.protocol.client import ClientNode
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.replica.trees import MerkleTrees, PartitionTree
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, partition_of, row_key
from dynamokv.records.registers import Register
from dynamokv.ring.record_codec import encode
from dynamokv.runtime.system.clocks import SystemRng
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.types import Consistency, Durability
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Action
from dynamokv.wire.messages.features import FEATURE_LEVEL
from tests.cost.counting import Cost, cost_of
from tests.cost.general_path import general_get, put_with_context
from tests.cost.member import Loop, Member, Still, Writes
from tests.cost.ring import Ring, allow_counters
from tests.cost.transactions import cost_of_kind, cost_with_stored_index
from tests.support.handles import runtime_of

HERE, FIRST, SECOND = samples.NODES
CLIENT: Final = bytes(5)
"""How a member knows a client: by its route."""

OPERATIONS: Final = 64
"""Some work is done once for many operations: so a figure is the mean of so many."""


def _core(number: int) -> tuple[MemberNode, bytes]:
    core, key = samples.node(number, clock=Still())
    core.state.peers.returned.clear()
    core.state.peers.slow.clear()
    return core, key


def _get(core: MemberNode) -> Any:
    ask: Any = core.request(1, samples.get_request())[0]
    return core.receive(ask.peer, m.DigestMatch(ask.message.id))


def _put(core: MemberNode) -> Any:
    write: Any = core.request(1, samples.put_request())[0]
    core.step(write.then)
    done = core.receive(FIRST, m.Replicated(write.then.id))
    core.receive(SECOND, m.Replicated(write.then.id))
    return done


def _client() -> ClientNode:
    settings = Settings(seeds=("10.0.0.0:7401",))
    client = ClientNode(ProcessState(settings, Still(), SystemRng()))
    client.receive(HERE, m.Announce(encode(samples.topology(samples.NODES))))
    for node in samples.NODES:
        client.step(e.PeerUp(node))
        client.receive(node, m.Features(FEATURE_LEVEL))
    return client


def _through_client(client: ClientNode, request: Any) -> Any:
    """What a client does for one request, the coordinator's part left out."""
    asked: Any = client.request(1, request)[0]
    id, found = asked.message.id, [samples.PLAIN]
    done: Any = m.GetDone(id, 1, 2, [HERE, FIRST], found, [])
    if type(request) is m.PutRequest:
        done = m.PutDone(id, 1, 2, [HERE, FIRST], False, [], [b"token"], [])
    return client.receive(asked.peer, done)


def _for_client(core: MemberNode, request: Any) -> Any:
    """What a coordinator does for a client."""
    effects: list[Any] = core.receive(
        CLIENT, request._replace(id=7, version=core.state.ring.version)
    )
    asked: list[Any] = [one for one in effects if type(one) is e.Send]
    id = asked[0].message.id
    if type(request) is m.GetRequest:
        return core.receive(effects[0].peer, m.DigestMatch(id))
    core.step(effects[0].then)
    done = core.receive(FIRST, m.Replicated(id))
    core.receive(SECOND, m.Replicated(id))
    return done


def _of(work: Callable[[], Any]) -> Cost:
    def many() -> None:
        for _ in range(OPERATIONS):
            assert work(), "it was not done"

    return cost_of(many, OPERATIONS)


def _in_core(number: int, make: Callable[[MemberNode, bytes], Callable[[], Any]]) -> Cost:
    return _of(make(*_core(number)))


def _atomic(action: Action, owner: bytes, step: Callable[[Any, Any], Any]) -> Cost:
    """Of a step for a key that this owner has written under its present ballot."""
    core: Any = _core(0)[0]
    state, names = core.state, (atomic_name(b"", b"%d" % number) for number in range(100))
    name = next(name for name in names if first_owner(state, name) == owner)
    key = state.ring.locate(name)[0]
    ballot = state.proposer.ballot(partition_of(key))
    state.acceptor.promise(partition_of(key), ballot)
    state.acceptor.on_stored({partition_of(key): ballot})
    value = Register(ballot, samples.EARLIER, 0, 0, b"", atomic.integer(1)).encode()
    actor = samples.ACTORS[samples.NODES.index(owner)]
    write = partial(records.encode_over, None, actor, value=value, tombstone=False, expires_ms=0)
    state.reader.rows[key] = write(samples.EARLIER)
    content = {Action.WRITE: VALUE, Action.INCREMENT: atomic.increment(1, 0)}.get(action, b"")
    token = atomic.dated_token(state.clock.wall_ms(), bytes(atomic.UNIQUE_BYTES))
    options = (action, content, atomic.ANY_VERSION, 0, False, token, False)
    message: Any = m.AtomicRequest(0, 0, samples.BUDGET_MS, [name], *options)
    if step is _accept:
        message = atomic.Accept(
            1, 1, samples.BUDGET_MS, ballot, [key], [write(samples.EARLIER + 1)]
        )
    return _of(partial(step, core, message))


def _coordinate(core: Any, request: Any) -> Any:
    write = core.request(1, request)[0]
    core.step(write.then)
    done = core.receive(FIRST, m.Replicated(write.then.id))
    core.receive(SECOND, m.Replicated(write.then.id))
    return done[0].message.applied


def _read(core: Any, request: Any) -> Any:
    [ask] = core.request(1, request)
    return core.receive(ask.peer, m.DigestMatch(ask.message.id))[0].message.applied


def _forward(core: Any, request: Any) -> Any:
    [ask] = core.request(1, request)
    done = core.receive(ask.peer, m.AtomicDone(ask.message.id, True, 1, VALUE, 0))
    return done[0].message.applied


def _accept(core: Any, proposal: Any) -> Any:
    return type(core.receive(FIRST, proposal)[0]) is Write


def _in_ring(method: str, *arguments: Any, owner: int = 0, leases: bool = False) -> Cost:
    """From a worker to its reply, in all three members. ``owner`` coordinates the key."""
    with tempfile.TemporaryDirectory() as folder, closing(Ring(folder, leases=leases)) as ring:
        key = ring.key_of(owner)
        ring.bucket.put(key, 1)
        work = partial(getattr(ring.bucket, method), key, *arguments)
        # So many that the register is full of remembered requests.
        for _ in range(OPERATIONS):
            work()
        return cost_of(work)


def _in_member(*, puts: bool, at_once: bool, level: int = Consistency.QUORUM) -> Cost:
    loop = Loop()
    member = Member(loop, level)
    keys = [f"key-{number}" for number in range(OPERATIONS)]

    async def work(*, puts: bool = puts) -> None:
        calls: list[Any] = [member.put(key, VALUE) if puts else member.get(key) for key in keys]
        found = await asyncio.gather(*calls) if at_once else [await call for call in calls]
        assert all(one.acks >= one.needed if puts else one == VALUE for one in found), (
            "it was not done"
        )

    loop.run_until_complete(work(puts=True))
    cost = cost_of(lambda: loop.run_until_complete(work()), OPERATIONS)
    loop.close()
    return cost


def _increments(*, at_once: bool) -> Cost:
    """Of one counter, in a member."""
    with closing(Loop()) as loop:
        member = Member(loop, Consistency.QUORUM)
        allow_counters(runtime_of(member))
        views = member.counters("views")

        async def work() -> None:
            calls = [views.incr("home") for _ in range(OPERATIONS)]
            await asyncio.gather(*calls) if at_once else [await call for call in calls]

        cost = cost_of(lambda: loop.run_until_complete(work()), OPERATIONS)
        assert loop.run_until_complete(views.get("home")) == 4 * OPERATIONS, "it was not done"
    return cost


def _by_all_owners(*, counts: bool) -> Cost:
    """In all three members, which take turns to coordinate one key or counter."""
    with tempfile.TemporaryDirectory() as folder, closing(Ring(folder, leases=False)) as ring:
        store = ring.store()
        write = store.counters("views").incr if counts else store.put

        def work() -> None:
            for ring.serving in range(3):
                write("home", 1)

        return cost_of(work, 3)


def _in_store(*, at_once: bool) -> Cost:
    """Records on their way into a store of files, with the tree of their partition."""
    with tempfile.TemporaryDirectory() as folder:
        queue = Writes(LSMEngine(Path(folder), background=False), Durability.OS)
        queue.release = lambda _: None
        queue.change_listener = trees = MerkleTrees(queue)
        trees.by_partition[0] = PartitionTree(Tree(7))
        keys = [row_key(0, b"%d" % number) for number in range(OPERATIONS)]
        records = [samples.PLAIN, samples.NEWER]

        def work() -> None:
            records.reverse()
            for key in keys:
                queue.write(Write([(key, records[0])]))
                if not at_once:
                    queue.commit()
            queue.commit()
            assert queue.visible(keys[0]) is records[0], "it was not done"

        cost = cost_of(work, OPERATIONS)
        queue.engine.close()
    return cost


REQUESTS: Final[dict[str, Callable[[], Cost]]] = {
    "core: get": partial(_in_core, 0, lambda core, _: partial(_get, core)),
    "core: put": partial(_in_core, 0, lambda core, _: partial(_put, core)),
    "core: get on the general path": lambda: _of(general_get()),
    "core: put with a context": lambda: _of(put_with_context()),
    "core: fetch": partial(
        _in_core, 1, lambda core, key: lambda: core.receive(HERE, samples.fetch(key))
    ),
    "core: replicate": partial(
        _in_core, 1, lambda core, key: lambda: core.receive(HERE, samples.replicate(key))
    ),
    "core: get for a client": partial(
        _in_core, 0, lambda core, _: partial(_for_client, core, samples.get_request())
    ),
    "core: put for a client": partial(
        _in_core, 0, lambda core, _: partial(_for_client, core, samples.put_request())
    ),
    "core: atomic write": partial(_atomic, Action.WRITE, HERE, _coordinate),
    "core: increment": partial(_atomic, Action.INCREMENT, HERE, _coordinate),
    "core: atomic read": partial(_atomic, Action.READ, FIRST, _read),
    "core: forward an atomic write": partial(_atomic, Action.WRITE, FIRST, _forward),
    "core: accept a proposal": partial(_atomic, Action.WRITE, FIRST, _accept),
    "client: get": lambda: _of(partial(_through_client, _client(), samples.get_request())),
    "client: put": lambda: _of(partial(_through_client, _client(), samples.put_request())),
    "store: write": partial(_in_store, at_once=False),
    "store: write in company": partial(_in_store, at_once=True),
    "member: get": partial(_in_member, puts=False, at_once=False),
    "member: put": partial(_in_member, puts=True, at_once=False),
    "member: get in company": partial(_in_member, puts=False, at_once=True),
    "member: put in company": partial(_in_member, puts=True, at_once=True),
    "member: incr of a counter": partial(_increments, at_once=False),
    "member: incr of a counter in company": partial(_increments, at_once=True),
    "ring: put": partial(_by_all_owners, counts=False),
    "ring: incr of a counter": partial(_by_all_owners, counts=True),
    **{
        f"member: {verb} at {level}": partial(
            _in_member, puts=verb == "put", at_once=False, level=Consistency.parse(level)
        )
        for verb in ("get", "put")
        for level in ("LOCAL_QUORUM", "SLOPPY_QUORUM", "ONE", "ANY")
    },
    "ring: atomic write": partial(_in_ring, "put", VALUE),
    "ring: atomic write, forwarded": partial(_in_ring, "put", VALUE, owner=1),
    "ring: increment, forwarded": partial(_in_ring, "incr", owner=1),
    "ring: atomic read": partial(_in_ring, "get", owner=1),
    "ring with leases: atomic write": partial(_in_ring, "put", VALUE, leases=True),
    "ring with leases: atomic write, forwarded": partial(
        _in_ring, "put", VALUE, owner=1, leases=True
    ),
    "ring with leases: atomic read": partial(_in_ring, "get", owner=1, leases=True),
    "members: atomic put": partial(cost_of_kind, "put"),
    "members: put of an atomic item": partial(cost_of_kind, "item"),
    "members: transaction of two keys": partial(cost_of_kind, "transfer"),
    "members: put that keeps its index entry": partial(cost_of_kind, "keeping"),
    "members: put that keeps its entry in a stored index": cost_with_stored_index,
    "members: put that moves its index entry": partial(cost_of_kind, "moving"),
}
