"""What an import writes: the last record of a repeated key, and nothing beyond the limits."""

import base64
import io
import json
import threading

import pytest

import dynamokv
from dynamokv import Indeterminate, UsageError, backup, limits
from dynamokv.bulk import ring_writes
from dynamokv.import_export import imports
from dynamokv.testing.ring import Ring
from tests.waiting import SECONDS


def imported(kv, *objects, **options):
    lines = "\n".join(map(json.dumps, objects))
    return backup.import_from(kv, io.BytesIO(lines.encode()), **options)


@pytest.mark.sampled
@pytest.mark.parametrize(("at_once", "overwrite"), [(2, False), (256, False), (1, True)])
@pytest.mark.parametrize("atomic", [False, True])
def test_of_a_repeated_key_the_last_line_counts(ring, kv, monkeypatch, at_once, atomic, overwrite):
    """The first line was written, and the later ones were skipped as keys that the ring has."""
    monkeypatch.setattr(ring_writes, "WRITE_AT_ONCE", at_once)
    store = kv.atomic("flags") if atomic else kv.bucket("flags")
    store.put("there", "before")
    place = {"bucket": "flags", "atomic": atomic}
    lines = [
        {**place, "key": key, "value": value} for value in range(4) for key in ("a", "there", "b")
    ]
    ended = {**place, "key": "b", "value": 9, "expires": "2001-01-01T00:00:00+00:00"}
    done = imported(kv, *lines, ended, overwrite=overwrite)
    ring.advance(1)
    assert dict(store.items()) == {"a": 3, "there": 3 if overwrite else "before"}
    assert done.expired == 1
    assert done.written <= 2 + overwrite


@pytest.mark.parametrize("empty", [[], {"$set": []}])
def test_an_empty_set_overwrites_the_items_that_the_ring_has(kv, empty):
    """It was counted as expired, and the items stayed."""
    rights = kv.sets("rights")
    rights.add("ada", "admin")
    line = {"bucket": "rights", "key": "ada", "value": empty, "set": True}
    assert imported(kv, line).written == 0
    assert rights.get("ada") == {"admin"}
    done = imported(kv, line, overwrite=True)
    assert (rights.get("ada"), done.written, done.expired) == (set(), 1, 0)


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"atomic": True, "expires": "9999-12-31T00:00:00+00:00"}, "within 557 years"),
        (
            {"value": {"$stored": base64.b64encode(bytes(limits.VALUE_BYTES_MAX + 1)).decode()}},
            "the limit is 1,048,576",
        ),
    ],
)
def test_a_line_beyond_a_limit_is_named(kv, fields, said):
    """Members dropped the request, and the import repeated it for two minutes."""
    with pytest.raises(UsageError, match=f"line 2: .*{said}"):
        imported(kv, {"key": "first", "value": 1}, {"key": "second", "value": 2, **fields})
    assert dict(kv.items()) == {"first": 1}


def test_keys_count_as_written_if_their_answer_was_lost(kv, monkeypatch):
    """The second attempt found them in the ring, and counted them as keys that it had before."""
    errors = [Indeterminate(2, 1, [], "no answer")]

    def check(_):
        if errors:
            raise errors.pop()

    monkeypatch.setattr(ring_writes, "_check", check)
    done = imported(kv, {"key": "a", "value": 1})
    assert (done.written, done.kept, errors) == (1, 0, [])


@pytest.fixture
def real(monkeypatch):
    """A member with threads, into which batches of ten keys are written."""
    monkeypatch.setattr(ring_writes, "WRITE_AT_ONCE", 10)
    with dynamokv.join("127.0.0.1:0", partitions=4) as kv:
        yield kv


def test_the_last_line_counts_with_two_batches_under_way(real, monkeypatch):
    """The first batch is held up until the second is done. The third repeats keys of the first."""
    write, second_is_done = ring_writes.RingWrites._write, threading.Event()

    def held_up(self, saved, *others):
        if b"\0k0" in saved:
            assert second_is_done.wait(SECONDS)
        yield from write(self, saved, *others)
        second_is_done.set()

    monkeypatch.setattr(ring_writes.RingWrites, "_write", held_up)
    done = imported(real, *[{"key": f"k{line % 20}", "value": line} for line in range(100)])
    assert dict(real.items()) == {f"k{line % 20}": line for line in range(80, 100)}
    assert (done.written, done.kept) == (20, 0)


def test_the_error_of_a_batch_under_way_is_raised(real, monkeypatch):
    def check(_):
        raise dynamokv.TooManySiblings("too many")

    monkeypatch.setattr(ring_writes, "_check", check)
    with pytest.raises(dynamokv.TooManySiblings):
        imported(real, *[{"key": f"k{line}", "value": line} for line in range(10)])


def test_an_import_tells_how_much_of_its_file_is_read(real, tmp_path, monkeypatch):
    monkeypatch.setattr(imports, "KEYS_A_REPORT", 20)
    path, told = tmp_path / "keys.jsonl", []
    path.write_text((json.dumps({"key": "k", "value": "v" * 20_000}) + "\n") * 100)
    with path.open("rb") as file:
        backup.import_from(real, file, progress=told.append)
    assert 0 < told[0].done < told[-1].done == 1


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize(("seconds", "largest"), [(0.001, 40), (1.0, 10)])
def test_batches_grow_only_while_the_ring_is_quick(ring, kv, monkeypatch, seconds, largest):
    monkeypatch.setattr(ring_writes, "FEWEST_AT_ONCE", 10)
    monkeypatch.setattr(ring_writes, "WRITE_AT_ONCE", 40)
    write, sizes = ring_writes.RingWrites._write, []

    def slow(self, saved, *others):
        sizes.append(len(saved))
        ring.advance(seconds)
        return write(self, saved, *others)

    monkeypatch.setattr(ring_writes.RingWrites, "_write", slow)
    assert imported(kv, *[{"key": f"k{line}", "value": 1} for line in range(200)]).written == 200
    assert (sizes[0], max(sizes)) == (10, largest)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("before", "between", "left"),
    [(None, None, []), ("old", None, ["old"]), (1, None, [1]), (None, "new", ["new"])],
)
def test_a_restore_writes_all_siblings_of_a_key_or_none(
    kv, tmp_path, monkeypatch, before, between, left
):
    """It stopped at the first sibling that was refused, and left the oldest ones as the value."""
    context = kv.read("busy").context
    for value in range(3):
        kv.put("busy", value, context=context)
    kv.batch_put({f"k{number}": number for number in range(9)})
    backup.create(kv, tmp_path)
    monkeypatch.setattr(ring_writes, "WRITE_AT_ONCE", 1)
    take_back = ring_writes.RingWrites._take_back

    def after_a_write(self, *arguments):
        if between:
            small[0].put("busy", between)
        yield from take_back(self, *arguments)

    monkeypatch.setattr(ring_writes.RingWrites, "_take_back", after_a_write)
    with Ring(1, partitions=4, sibling_cap=2, rollback_to="0.9.0") as small:
        if before:
            small[0].put("busy", before)
        with pytest.raises(dynamokv.TooManySiblings, match="left out: 1, such as the key 'busy'"):
            backup.restore(small[0], tmp_path, overwrite=True)
        assert list(small[0].read("busy").values) == left
        assert [small[0].get(f"k{number}") for number in range(9)] == list(range(9))


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_a_restore_ends_under_a_rate_limit(tmp_path, kv, kind):
    """Each attempt began with its reads again, which spent the allowance of its writes."""
    items = {f"k{number}": number for number in range(300)}
    getattr(kv, kind)("u").batch_put(items).raise_for_errors()
    backup.create(kv, tmp_path)
    with Ring(3, partitions=8, bucket_rate_limits="u=100/s") as limited:
        assert backup.restore(limited[0], tmp_path).written == len(items)
        limited.advance(10)
        assert getattr(limited[0], kind)("u")["k299"] == 299
