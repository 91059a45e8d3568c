"""What an import writes: the last record of a repeated key, and nothing beyond the limits."""

import base64
import io
import json

import pytest

from dynamokv import UsageError, backup, limits
from dynamokv.backup import ring_writes


def imported(kv, *objects, **options):
    lines = "\n".join(map(json.dumps, objects))
    return backup.import_from(kv, io.BytesIO(lines.encode()), **options)


@pytest.mark.parametrize("at_once", [1, 2, 256])
@pytest.mark.parametrize("atomic", [False, True])
@pytest.mark.parametrize("overwrite", [False, True])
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
