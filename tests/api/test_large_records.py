"""Small calls over large stored values succeed, and members hold few of those values at once."""

import io
import json

import pytest

from dynamokv import REPLACE_NOTHING, backup, limits
from dynamokv.bulk import atomic_writes
from dynamokv.protocol.base.effects import PartMerged, Send
from dynamokv.protocol.overload import large_records
from dynamokv.protocol.replica import requests
from dynamokv.testing import Ring
from dynamokv.wire import messages as m

pytestmark = pytest.mark.slow

KEYS = [f"k{number}" for number in range(60)]
VALUE = bytes(70_000)


@pytest.fixture(params=[(3, {}), (4, {"read_lease": 1})], ids=["three", "four with leases"])
def ring(request, monkeypatch):
    monkeypatch.setattr(large_records, "BOUND_BYTES_MIN", 2 * len(VALUE))
    monkeypatch.setattr(large_records, "IN_FLIGHT_PARTS", 1 << 20)
    members, settings = request.param
    with Ring(members, partitions=8, **settings) as found:
        yield found


@pytest.fixture(params=["member", "client"])
def kv(ring, request):
    return ring[0] if request.param == "member" else ring.client()


def values_held(ring):
    """A list that gets, after each step, how many values the requests of that process hold."""
    counts = []

    def count(process, _event, _effects):
        size = 0
        for it in process.core.state.requests.operations.values():
            held = [getattr(it, "record", b""), *getattr(it, "records", {}).values()]
            held += [made.record for made in getattr(it, "versions", ())]
            size += sum(map(len, held + (it.writes.records if hasattr(it, "writes") else [])))
        counts.append(size // len(VALUE))

    ring.cluster.watchers.append(count)
    return counts


@pytest.mark.parametrize("level", ["QUORUM", "SLOPPY_QUORUM"])
def test_batches_that_keep_large_siblings(ring, kv, level):
    """The coordinator built all records at once, and every key ended as indeterminate."""
    bucket = kv.bucket("b", resolver="keep_all", consistency=level)
    bucket.batch_put(dict.fromkeys(KEYS, VALUE)).raise_for_errors()
    counts = values_held(ring)
    put = bucket.batch_put(dict.fromkeys(KEYS, 1), contexts=REPLACE_NOTHING)
    assert [len(it.values) for it in bucket.batch_read(KEYS).values()] == [2] * len(KEYS)
    bucket.batch_delete(KEYS, contexts={key: put[key].context for key in KEYS}).raise_for_errors()
    assert [it.values for it in bucket.batch_read(KEYS).values()] == [[VALUE]] * len(KEYS)
    assert 1 <= max(counts) <= 4


def test_atomic_batches(ring, kv):
    bucket, items = kv.atomic("a"), dict.fromkeys(KEYS, VALUE)
    bucket.batch_put(items).raise_for_errors()
    counts = values_held(ring)
    assert bucket.batch_get(KEYS) == dict(bucket.items()) == items
    assert bucket.batch_delete(KEYS[10:]) == dict.fromkeys(KEYS[10:], True)
    assert bucket.clear() == 10
    assert 1 <= max(counts) <= 4


@pytest.mark.parametrize("atomic", [False, True])
def test_an_import_reads_few_of_the_values_that_it_replaces_at_once(ring, monkeypatch, atomic):
    kv = ring.client()
    bucket = kv.atomic("b") if atomic else kv.bucket("b")
    bucket.batch_put(dict.fromkeys(KEYS, VALUE)).raise_for_errors()
    monkeypatch.setattr(limits, "ANSWER_BYTES_MAX", 3 * len(VALUE))
    monkeypatch.setattr(limits, "CALLS_AT_ONCE_BYTES", 3 * len(VALUE))
    unreplaced = [0]

    def count(_process, _event, effects):
        for message in [it.message for it in effects if type(it) is Send]:
            if type(message) in (m.GetDone, m.PutDone, m.AtomicDone, m.AtomicBatchDone):
                parts = [
                    it for field in message for it in (field if type(field) is list else [field])
                ]
                values = sum(VALUE in it for it in parts if type(it) is bytes)
                unreplaced.append(values and unreplaced[-1] + values)

    ring.cluster.watchers.append(count)
    lines = [json.dumps({"bucket": "b", "atomic": atomic, "key": it, "value": 1}) for it in KEYS]
    backup.import_from(kv, io.BytesIO("\n".join(lines).encode()), overwrite=True)
    assert dict(bucket.items()) == dict.fromkeys(KEYS, 1)
    assert 1 <= max(unreplaced) <= atomic_writes.FIRST_ATOMIC_KEYS


def test_a_stale_coordinator_deletes_the_large_values_that_it_has_missed(monkeypatch):
    monkeypatch.setattr(requests, "MERGE_STEP_BYTES", len(VALUE))
    with Ring(3, partitions=8) as ring:
        stale, *others = ring
        ring.partition([stale], others)
        others[0].batch_put(dict.fromkeys(KEYS, VALUE)).raise_for_errors()
        events = set()
        ring.cluster.watchers.append(lambda _process, event, _effects: events.add(type(event)))
        ring.heal()
        stale.batch_delete(KEYS).raise_for_errors()
        assert PartMerged in events
        assert [it.values for it in stale.batch_read(KEYS, consistency="ALL").values()] == [[]] * 60
