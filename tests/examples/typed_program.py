"""A user's program for mypy and pyright, which is never run.

Each line with a ``type: ignore`` must be an error: both checkers report one that is not needed.
"""

import enum
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Literal, assert_type

import dynamokv
from dynamokv import AsyncStore, BatchResult, BlockingStore, Bucket, Entry
from dynamokv.contrib import asgi, wsgi
from dynamokv.testing import Ring

MINUTE = timedelta(minutes=1)


@dataclass
class User:
    name: str


class Role(enum.Enum):
    ADMIN = "admin"


def typed(kv: BlockingStore, ann: User) -> None:
    users = kv.bucket("users", type=User, ttl=MINUTE, max_stale=MINUTE)
    assert_type(users, Bucket[User])
    assert_type(users.get("k"), User | None)
    assert_type(users.get("k", ann), User)
    assert_type(users.get("k", MINUTE), User | timedelta)
    assert_type(users["k"], User)
    assert_type(users.read("k"), Entry[User])
    assert_type(users.read("k").values, list[User])
    assert_type(next(users.watch("k")), Entry[User])
    assert_type(next(users.subscribe("k")).value, User)
    assert_type(users.watch("k").get(), Entry[User])
    assert_type(users.watch("k").get(timeout=1), Entry[User] | None)
    assert_type(users.subscribe("k").get().value, User)
    assert_type(users.batch_get(["k"]), BatchResult[User | None])
    assert_type(users.items(), Iterator[tuple[str, User]])
    users.update("k", lambda user: User(user.name), resolver="latest", default=ann)
    users.batch_put({"k": ann})
    kv.bucket("users", type=User, resolver=lambda found: User(found[0].name))

    assert_type(kv.bucket("b", type=Role).get("k"), Role | None)
    assert_type(kv.bucket("b", type=dict[str, list[User]])["k"], dict[str, list[User]])
    assert_type(kv.bucket("b", type=User | Role), Bucket[User | Role])
    assert_type(kv.bucket("b", type=Literal["on", "off"]), Bucket[Literal["on", "off"]])

    atomic = kv.atomic("users", type=User)
    assert_type(atomic.get("k"), User | None)
    assert_type(atomic.pop("k", ann), User)
    assert_type(atomic.update("k", lambda user: user, default=ann), User)

    _ = users.get("k").name  # type: ignore[union-attr]
    _ = users.read("k").value.nmae  # type: ignore[union-attr]
    users.put("k", {"name": "Ann"})  # type: ignore[arg-type]
    users["k"] = None  # type: ignore[assignment]
    users.publish("k", 5)  # type: ignore[arg-type]
    atomic.compare_and_set("k", "Ann", 1)  # type: ignore[arg-type]


async def typed_asyncio(kv: AsyncStore, ann: User) -> None:
    users = kv.bucket("users", type=User)
    assert_type(await users.get("k", timeout=MINUTE), User | None)
    assert_type(await users.get("k", ann), User)
    assert_type(users.blocking.get("k"), User | None)
    assert_type(await kv.atomic("users", type=User).get("k"), User | None)
    assert_type(kv.atomic("users", type=User).blocking["k"], User)
    assert_type(users.keys(), AsyncIterator[str])
    assert_type(await users.blocking.asyncio.get("k"), User | None)
    assert_type(await kv.get("k"), Any)
    await users.put("k", 5)  # type: ignore[arg-type]


def transactions(kv: BlockingStore, ann: User) -> None:
    by_name = dynamokv.Index[User]("name", lambda user: user.name, unique=True)
    users = kv.atomic("users", type=User, indexes=[by_name])
    team = users.ordered("team")

    def move(tx: dynamokv.Transaction, key: str) -> User:
        assert_type(tx[team].get(key), User | None)
        tx[team].put(key, "Ann")  # type: ignore[arg-type]
        tx[kv.bucket("ordinary")]  # type: ignore[index]
        return tx[users].pop(key, ann)

    assert_type(team, dynamokv.OrderedAtomicBucket[User])
    assert_type(team.items(reverse=True, limit=1), Iterator[tuple[str, User]])
    assert_type(team.update("k", lambda user: user, must_exist=True), User)
    assert_type(kv.transact(move, "k", timeout=MINUTE), User)
    assert_type(users.query("name", "Ann"), Iterator[dynamokv.IndexMatch[User]])
    assert_type(next(users.query("name", "Ann")).value, User)
    assert_type(users.check_index("name", repair=True), dynamokv.IndexReport)
    try:
        users.put("k", ann)
    except dynamokv.UniqueViolation as error:
        assert_type(error.index, str)

    kv.transact(move, 5)  # type: ignore[arg-type]


async def transactions_asyncio(kv: AsyncStore) -> None:
    by_name = dynamokv.Index[User]("name", lambda user: user.name)
    users = kv.atomic("users", type=User, indexes=[by_name])

    async def take(tx: dynamokv.AsyncTransaction, key: str) -> User | None:
        return await tx[users].pop(key)

    assert_type(users.ordered("team"), dynamokv.AsyncOrderedAtomicBucket[User])
    assert_type(await kv.transact(take, "k"), User | None)
    assert_type([match.value async for match in users.query("name", "Ann")], list[User])
    kv.blocking.transact(take, "k")  # type: ignore[arg-type, unused-coroutine]


def untyped(kv: dynamokv.Node, bucket: Bucket, atomic: dynamokv.AtomicBucket, entry: Entry) -> None:
    """Without ``type=``, values are ``Any``: no None to check for, and no parameter to write."""
    assert_type(kv.get("k"), Any)
    assert_type(kv.get("k", 0), Any)
    assert_type(kv.bucket("b").get("k"), Any)
    assert_type(bucket.get("k"), Any)
    assert_type(atomic.pop("k"), Any)
    assert_type(entry.value, Any)
    _ = kv.batch_get(["k"])["k"].anything
    kv.update("k", lambda count: count + 1, resolver="latest", default=0)


def keys(kv: BlockingStore) -> None:
    assert_type(list(kv), list[str])
    assert_type(kv.keys("user:"), Iterator[str])
    assert_type(kv.keys(b""), Iterator[bytes])
    assert_type(kv.atomic().keys(), Iterator[str])
    assert_type(kv.sets("s").keys(), Iterator[str])


def any_store(ring: Ring, client: dynamokv.DistributedKVStore, node: dynamokv.AsyncNode) -> None:
    blocking: list[BlockingStore] = [
        dynamokv.join(),
        dynamokv.connect(),
        dynamokv.from_url("dynamokv://host:7401"),
        dynamokv.join().bucket("b", type=User),
        client.blocking,
        node.blocking,
        ring[0],
        ring.client(),
    ]
    asynchronous: list[AsyncStore] = [
        client,
        node,
        client.bucket("b", type=User),
        dynamokv.connect().asyncio,
        ring[0].asynchronous,
        ring.client().asynchronous,
    ]
    blocking.append(client)  # type: ignore[arg-type]
    asynchronous.append(ring[0])  # type: ignore[arg-type]


async def settings(kv: BlockingStore, level: dynamokv.Level, ttl: dynamokv.Duration) -> None:
    member: dynamokv.NodeSettings = {"seeds": ["host:7401"], "cache_bytes": "64MiB"}
    client: dynamokv.ClientSettings = {"cluster": "shop", "request_timeout": MINUTE}
    dynamokv.join("host:7401", **member)
    dynamokv.connect(["host:7401"], **client)
    dynamokv.join(durability="os", consistency="one", timeout=MINUTE, hedge_after=0.1)
    kv.put("k", 1, consistency=level, ttl=ttl)
    kv.bucket("b", consistency=dynamokv.Consistency.ALL, resolver="union")
    kv.lock("l", ttl=MINUTE).acquire(timeout=MINUTE)

    dynamokv.join(durabilty="os")  # type: ignore[call-arg]
    dynamokv.join(durability="fsnyc")  # type: ignore[arg-type]
    dynamokv.Node(sedes=[])  # type: ignore[call-arg]
    dynamokv.AsyncNode(sedes=[])  # type: ignore[call-arg]
    await dynamokv.join_async(sedes=[])  # type: ignore[call-arg]
    dynamokv.connect(partitions=8)  # type: ignore[call-arg]
    dynamokv.Client(consistency="qourum")  # type: ignore[arg-type]
    dynamokv.DistributedKVStore(request_timeuot=1)  # type: ignore[call-arg]
    dynamokv.from_url("dynamokv://host:7401", clutser="shop")  # type: ignore[call-arg]
    asgi.lifespan(sedes=[])  # type: ignore[call-arg]
    wsgi.join_in_background(sedes=[])  # type: ignore[call-arg]
    kv.put("k", 1, consistency="qourum")  # type: ignore[arg-type]
    kv.put("k", 1, ttl="60")  # type: ignore[arg-type]
    kv.bucket("b", resolver="unoin")  # type: ignore[call-overload]


async def cached(kv: BlockingStore) -> None:
    @kv.cached(ttl=MINUTE, name="plain")
    def plain(number: int, *, unit: str = "") -> str:
        return f"{number}{unit}"

    @kv.cached(ttl=60, name="coroutine")
    async def coroutine(name: str) -> User | None:
        return await kv.bucket("users", type=User).asyncio.get(name)

    class Shop:
        @kv.cached(ttl=60, name="method")
        def price(self, item: str) -> float:
            return len(item)

    assert_type(plain(1, unit="m"), str)
    assert_type(plain.invalidate(1), None)
    assert_type(plain.invalidate_all(), None)
    assert_type(await coroutine.invalidate_all(), None)
    assert_type(await coroutine("ann"), User | None)
    assert_type(await coroutine.invalidate("ann"), None)
    assert_type(Shop().price("tea"), float)
    assert_type(Shop().price.uncached(item="tea"), float)

    plain("1")  # type: ignore[arg-type]
    Shop().price.invalidate(1)  # type: ignore[arg-type]


def status_has_declared_fields(kv: dynamokv.Node | dynamokv.Client) -> None:
    status = kv.status()
    assert_type(status["healthy"], bool)
    assert_type([member["address"] for member in status["members"].values()], list[str])
    status["helthy"]  # type: ignore[typeddict-item]


async def status_is_also_a_mapping(
    kv: dynamokv.Node, client: dynamokv.AsyncClient
) -> Mapping[str, Any]:
    assert_type((await client.status())["epoch"], int)
    status: Mapping[str, Any] = await client.status()
    if status["healthy"]:
        return status
    return kv.status()
