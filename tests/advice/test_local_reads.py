"""The settings that ``status`` and ``explain`` name as the reason why reads are not local."""

from __future__ import annotations

import errno

import pytest

import dynamokv
from dynamokv.runtime.read_table import files
from dynamokv.testing.ring import Ring
from tests.advice.following import named, refusal
from tests.advice.simulated import restart

pytestmark = pytest.mark.slow

ON = {"read_lease": 0.5, "read_loans": True, "request_timeout": 10.0}


def read_often(ring, kv):
    """How many of the last ten reads were local."""
    for _ in range(25):
        before = kv.status()["local_reads"]["hits"]
        for _ in range(10):
            kv.get("key")
        ring.advance(0.3)
    return kv.status()["local_reads"]["hits"] - before


@pytest.mark.parametrize("off", [{"read_lease": 0.0}, {"request_timeout": 0.5}], ids=str)
@pytest.mark.parametrize("where", ["here", "at the others"])
def test_an_owner_reads_locally_once_the_named_setting_is_changed(off, where):
    with Ring(3, partitions=4, **ON) as ring:
        ring[0].put("key", 1)
        culprits = ring.nodes[:1] if where == "here" else ring.nodes[1:]
        restart(ring, *culprits, **off)
        assert not read_often(ring, ring[0])
        restart(ring, *culprits, **named(ring[0].status()["local_reads"]["why_not"], **ON))
        ring.advance(60)
        assert read_often(ring, ring[0]) == 10


@pytest.mark.parametrize("where", ["here", "at the owners"])
def test_another_member_reads_locally_once_the_named_setting_is_changed(where):
    with Ring(4, partitions=4, **ON) as ring:
        owners = ring.owners("key")
        [kv] = [it for it in ring if it not in owners]
        kv.put("key", 1)
        culprits = [kv] if where == "here" else owners
        restart(ring, *culprits, read_loans=False)
        assert not read_often(ring, kv)
        cure = named(kv.status()["read_leases"]["why_no_loans"], **ON)
        assert named(kv.explain("key")["read"]["why"], **ON) == cure
        restart(ring, *culprits, **cure)
        ring.advance(60)
        assert read_often(ring, kv) == 10


def test_a_client_reads_locally_with_the_named_setting():
    with Ring(3, partitions=4, **ON) as ring:
        ring[0].put("key", 1)
        message = ring.client(read_loans=False).status()["local_reads"]["why_not"]
        assert read_often(ring, ring.client(**named(message, **ON))) == 10


def test_a_write_outlasts_a_frozen_holder_with_the_named_timeout():
    def write_beside_a_frozen_holder(timeout):
        with Ring(3, partitions=4, **ON) as ring:
            ring[0].put("key", 1)
            assert read_often(ring, ring[2]) == 10
            ring.pause(2)
            ring[0].put("key", 2, timeout=timeout)

    [seconds] = named(refusal(write_beside_a_frozen_holder, 0.1), **ON).values()
    write_beside_a_frozen_holder(2 * seconds)


def test_a_member_gets_its_table_with_less_of_the_named_setting(monkeypatch, caplog):
    def private_table(size_bytes, real=files.private_table):
        if size_bytes > 4 << 20:
            raise OSError(errno.ENOMEM, "Cannot allocate memory")
        return real(size_bytes)

    monkeypatch.setattr(files, "private_table", private_table)
    with dynamokv.join(read_table_bytes="64MiB") as kv:
        cure = named(kv.status()["local_reads"]["why_not"], read_table_bytes="4MiB")
    assert named(caplog.text, **cure)
    with dynamokv.join(**cure) as kv:
        assert "read_table_bytes" not in kv.status()["local_reads"]["why_not"]
