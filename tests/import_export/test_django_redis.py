"""The wrappers of django-redis are removed without that library, and without loading a pickle."""

# ruff: noqa: S301 (the tests load their own pickles)

import pickle
import sys
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from dynamokv.import_export.redis import django_redis
from dynamokv.import_export.redis.django_redis import decompressed, without_herd

MODULES = ["django_redis", "django_redis.client", "django_redis.client.herd"]


def herd_pickle(value, protocol=4, time=1_800_000_000):
    marker = type("Marker", (), {"__module__": MODULES[-1]})
    with patch.dict(sys.modules, dict.fromkeys(MODULES, SimpleNamespace(Marker=marker))):
        return pickle.dumps((marker(), value, time), protocol)


@pytest.mark.parametrize("protocol", [2, 3, 4, 5])
@pytest.mark.parametrize("time", [1_800_000_000, 1.8e9, 1 << 40, 0x72_87_72_87, 0x00_72_87_00])
def test_a_herd_tuple_becomes_its_value(protocol, time):
    """The cache returned the whole tuple, or failed to import django-redis."""
    repeated = [[str(number)] for number in range(300)] * 2
    for value in (None, 7, "Marker", MODULES[-1], ("S", "M", 42), repeated, bytes(100_000)):
        assert pickle.loads(without_herd(herd_pickle(value, protocol, time))) == value
        assert without_herd(plain := pickle.dumps(value, protocol)) == plain


@pytest.mark.parametrize("library", ["zlib", "gzip", "lzma", "zstandard"])
def test_only_a_whole_stream_within_the_limit_is_decompressed(library, monkeypatch):
    packed = pytest.importorskip(library).compress(page := b"page" * 100)
    assert decompressed(packed) == page
    for damaged in (packed[:-1], packed[:6] + b"\xff" * 20):
        assert decompressed(damaged) == damaged
    monkeypatch.setattr(django_redis, "BYTES_MAX", 100)
    assert decompressed(packed) == packed
