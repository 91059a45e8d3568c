"""The reads and listings of sets, and the encoding of their items. ``changes.py`` has the writes.

A set is one value of an ordinary key. Concurrent changes leave siblings, each of which is a whole
set. So a read fetches the key's whole record, and merges the siblings (``stored.py``). A key whose
merged set is empty counts as missing. The merged ``SetState`` has the encoded ``items``, and the
``adds`` that have brought them; an empty set has no adds.

The calls are generators that yield requests, and receive their replies. ``scope`` has the settings
of the bucket.

Rule: items are equal as in a Python set, whatever their encoding (``matching.py``).
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator
from functools import partial
from typing import Any, Final

from dynamokv import errors
from dynamokv.api.listings.listing import Pages
from dynamokv.api.listings.paged import next_expiry_ms
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.calls import Call, Key, Level, Scope
from dynamokv.api.plumbing.record_reads import read_records
from dynamokv.api.plumbing.replies import error_of
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.receipts import Entry
from dynamokv.api.serializers.value_size import check_repeats
from dynamokv.api.serializers.values import PLAIN, decode_value, decode_values, encode_value
from dynamokv.api.sets import stored
from dynamokv.api.sets.matching import forms_of
from dynamokv.causality.add_wins_set import SetState
from dynamokv.ports import Serializer
from dynamokv.records.record import LONG_AGO_MS, ONE_VERSION, VERSION_COUNT
from dynamokv.util.durations import Duration
from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire import messages as m

SET_BYTES_MAX: Final = 500 << 10
"""An add is refused if it would make the set larger than this. During a network partition, each
side may fill its copy of a set, and a later discard must write the merge of both copies. So this is
less than half of the size limit for a value.
"""

_SEVERAL_ITEMS: Final = "pass several items as add(key, *items) or discard(key, *items)"


def get(
    scope: Scope, key: Key, consistency: Level | None, timeout: Duration | None
) -> Call[set[Any]]:
    """The items of a key."""
    return items_of((yield from _state(scope, key, consistency, timeout)), scope.serializer)


def contains(
    scope: Scope, key: Key, item: Any, consistency: Level | None, timeout: Duration | None
) -> Call[bool]:
    """Whether the set of a key has an item."""
    wanted = encode_items([item], scope.serializer, scope.catalogs.is_upgrading)
    items = (yield from _state(scope, key, consistency, timeout)).items
    # An equal item may be stored with other bytes, as 1.0 is for 1. ``forms_of`` finds those.
    return wanted[item] in items or bool(forms_of(wanted, items, scope.serializer))


def _state(
    scope: Scope, key: Key, consistency: Level | None, timeout: Duration | None
) -> Call[SetState]:
    level = scope.level_of(consistency)
    budget_ms = scope.budget_of(timeout)
    # ``id`` and ``version`` are filled in when the request is sent.
    reply = yield m.GetRequest(
        id=0, version=0, budget_ms=budget_ms, level=level, sealed=False, names=[scope.name(key)]
    )
    if type(reply) is not m.GetDone:
        raise error_of(reply)
    return set_of(scope, reply.records[0]).state


def read(
    scope: Scope, key: Key, consistency: Level | None, timeout: Duration | None
) -> Call[Entry[set[Any]]]:
    """The items of a key, with their time to live and the receipt of the read."""
    level = scope.level_of(consistency)
    budget_ms = scope.budget_of(timeout)
    name = scope.name(key)
    started = scope.clock.monotonic()
    # ``sealed`` also asks for the checksum that makes the record's context valid for a later write.
    reply = yield m.GetRequest(
        id=0, version=0, budget_ms=budget_ms, level=level, sealed=True, names=[name]
    )
    if type(reply) is not m.GetDone:
        raise error_of(reply)
    wall_ms = scope.clock.wall_ms()
    found = set_of(scope, reply.records[0])
    items = items_of(found.state, scope.serializer)
    return Entry(
        values=[items] if items else [],
        ttl=(found.expires_ms - wall_ms) / 1000 if found.expires_ms else None,
        receipt=calls.receipt_of_read(scope, reply, 0, started),
        resolve=partial(scope.show, name),
        default=set(),
        _name=name,
    )


def page_of_keys(scope: Scope, pages: Pages, session: Access) -> Call[list[Key]]:
    """The next keys of a listing that have items."""
    return [key for key, _ in (yield from _page(session, scope, pages))]


def page_of_items(scope: Scope, pages: Pages, session: Access) -> Call[list[tuple[Key, set[Any]]]]:
    """``page_of_keys``, with their sets."""
    found = yield from _page(session, scope, pages)
    return [(key, items_of(state, scope.serializer)) for key, state in found]


def _page(session: Access, scope: Scope, pages: Pages) -> Call[list[tuple[Key, SetState]]]:
    """The next keys of a listing whose sets are not empty. Whether a set is empty shows only after
    its siblings are merged, so the whole records are read.
    """
    found = yield from _page_of_records(session, scope, pages)
    wall_ms = scope.clock.wall_ms()
    # Tell the listing when each set changes by an expiry, so that it hands out none after that.
    pages.expiries = {key: next_expiry_ms(record, wall_ms) for key, record in found}
    states = [(key, set_of(scope, record).state) for key, record in found]
    return [(key, state) for key, state in states if state.adds]


def page_to_clear(session: Access, scope: Scope, pages: Pages) -> Call[list[tuple[Key, SetState]]]:
    """Like ``_page``, but it includes the sets that have expired by this process's clock. A process
    whose clock is behind may still see their items.
    """
    found = yield from _page_of_records(session, scope, pages)
    states = [(key, record, set_of(scope, record).state) for key, record in found]
    return [
        (key, state)
        for key, record, state in states
        if state.adds or stored.set_in(record, LONG_AGO_MS).state.adds
    ]


def _page_of_records(session: Access, scope: Scope, pages: Pages) -> Call[list[tuple[Key, bytes]]]:
    keys = yield from pages.keys(session)
    found = yield from read_records(session, scope, [*map(scope.name, keys)], scope.level)
    return [(key, found[scope.name(key)][0]) for key in keys]


def items_of(state: SetState, serializer: Serializer) -> set[Any]:
    """The items of a state, decoded."""
    return set(decode_values(state.items, serializer))


def encode_items(
    items: Iterable[Any], serializer: Serializer, is_upgrading: Callable[[], bool] = bool
) -> dict[Hashable, bytes]:
    """The stored form of each distinct item. ``is_upgrading`` tells ``encode_value`` whether the
    ring is in a rolling upgrade. Its default says no, because ``bool()`` is False.

    Raises:
        UsageError: an item is not hashable, or would not be equal to itself when it is read back.
    """
    encoded: dict[Hashable, bytes] = {}
    for item in _distinct(items):
        encoded[item] = data = encode_value(item, serializer, is_upgrading=is_upgrading)
        back = decode_value(data, serializer)
        try:
            is_same = {back} == {item} and back == item  # NaN fails the second test
        except TypeError as error:
            raise_interrupt(error)
            is_same = False
        if not is_same:
            raise errors.SerializationError(
                f"an item of type {type(item).__name__} cannot be in a set, because it is not read "
                "back as an equal, hashable value: add a str, bytes or a number instead"
            )
    return encoded


def set_of(scope: Scope, record: bytes) -> stored.StoredSet:
    """The set that a key's record holds at the present time. Raises ``SerializationError`` if the
    record holds only an ordinary value.
    """
    found = stored.set_in(record, scope.clock.wall_ms())
    # For the metrics, count the read if the record has several versions.
    scope.lookups.with_siblings += record[VERSION_COUNT] > ONE_VERSION
    ordinary_values = found.others
    if ordinary_values and not found.state.adds:
        raise errors.SerializationError(
            "a key holds an ordinary value, not a set: read or delete it with "
            "kv.bucket(name), and give sets a bucket of their own"
        )
    return found


def _distinct(items: Iterable[Any]) -> dict[Hashable, None]:
    items = [*items]
    for item in items:
        if type(item) not in PLAIN:
            check_repeats(item)  # the hash of a tuple visits a shared part for each reference
    try:
        distinct = dict.fromkeys(items)
    except TypeError as error:
        raise_interrupt(error)
        raise errors.UsageError(
            f"the items of a set must be hashable ({error}): use a tuple instead of a list or a "
            f"dict, and {_SEVERAL_ITEMS}"
        ) from None
    if any(isinstance(item, Iterator) for item in distinct):
        raise errors.UsageError(f"an iterator cannot be an item of a set: {_SEVERAL_ITEMS}")
    return distinct
