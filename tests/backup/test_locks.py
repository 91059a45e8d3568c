"""Backups, restores, exports and imports leave locks alone."""

import io

import pytest

from dynamokv import backup
from dynamokv.backup import ring_rows
from dynamokv.backup.exchange import FORMATS
from dynamokv.wire.keys import LEASE_BUCKET, atomic_name
from tests.protocol.atomic.requests import delete, read, write

HELD, RELEASED = (atomic_name(LEASE_BUCKET.encode(), key) for key in (b"held", b"released"))


@pytest.fixture
def locked(kv):
    """A ring with two leases, and two keys that are none."""
    for name in (HELD, RELEASED):
        assert kv._session.call(write(names=[name], ttl_ms=60_000)).applied
    kv.atomic("stock").put("pens", 7)
    kv.put("key", 1)
    return kv


def test_backups_and_exports_contain_no_locks(locked, tmp_path):
    assert backup.create(locked, tmp_path, share=1).keys == 2
    assert backup.export_to(locked, io.BytesIO(), share=1) == 2


@pytest.mark.parametrize("overwrite", [False, True])
@pytest.mark.parametrize("form", ["backup", *FORMATS])
def test_locks_in_files_of_an_earlier_release_are_skipped(locked, tmp_path, form, overwrite):
    file, call = io.BytesIO(), locked._session.call
    with pytest.MonkeyPatch.context() as earlier_release:
        earlier_release.setattr(ring_rows, "is_lease_name", lambda _: False)
        assert backup.create(locked, tmp_path, share=1).keys == 4
        if form in FORMATS:
            assert backup.export_to(locked, file, format=form, share=1) == 4
    renewed = call(write(names=[HELD], ttl_ms=600_000))
    call(delete(names=[RELEASED]))
    if form in FORMATS:
        file.seek(0)
        done = backup.import_from(locked, file, format=form, overwrite=overwrite)
    else:
        done = backup.restore(locked, tmp_path, overwrite=overwrite)
    assert done.written + done.kept == 2
    held = call(read(names=[HELD]))
    assert (held.applied, held.version) == (True, renewed.version)
    assert held.expires_ms == pytest.approx(renewed.expires_ms, abs=1)
    assert not call(read(names=[RELEASED])).applied
