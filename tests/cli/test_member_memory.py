"""``member --memory-bytes-max``: the resident memory of a real process."""

import itertools
import os
from pathlib import Path

import pytest

import dynamokv
from dynamokv.limits import MiB
from tests.cli.commands import start_member
from tests.support import needs


def resident_bytes(pid):
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


@pytest.mark.program
@needs.proc
def test_a_process_stays_near_its_bound_however_much_is_offered(tmp_path):
    bound, value, numbers = 16 * MiB, os.urandom(1000), itertools.count()
    member = start_member(tmp_path, "127.0.0.1:0", "--memory-bytes-max", "16MiB")
    try:
        with dynamokv.connect(member.address) as client:
            before, errors = resident_bytes(member.process.pid), []
            for _ in range(60):
                batch = {f"key-{next(numbers)}": value for _ in range(500)}
                errors += client.batch_put(batch, timeout=60, partial=True).errors.values()
            grown = resident_bytes(member.process.pid) - before
            assert client["key-0"] == value
    finally:
        member.process.kill()
        member.process.communicate()
    assert any("memory_bytes_max=16,777,216" in str(error) for error in errors)
    assert 0.7 * bound < grown < 1.5 * bound
