"""A join by streams whose source is killed, and then its receiver."""

import os
from contextlib import ExitStack

import pytest

import dynamokv
from tests.cli.commands import start, start_member
from tests.support.ports import free_addresses
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.program

VALUES = {f"key {number}": os.urandom(1000) for number in range(12_000)}


def kill(process):
    process.kill()
    process.communicate()


def test_a_stream_resumes_after_a_kill_of_either_side(tmp_path):
    source, receiver = free_addresses(2)
    seen = set()

    def wait_for_a_table():
        seen.update(tmp_path.glob("b/table-*"))
        until(lambda: set(tmp_path.glob("b/table-*")) - seen, "one more table", 3 * SECONDS)

    with ExitStack() as stack:
        first = start_member(tmp_path, source, "--data-dir", "a").process
        stack.callback(first.kill)
        with dynamokv.connect([source]) as client:
            client.batch_put(VALUES, timeout=SECONDS).raise_for_errors()
        # At this rate, the copy would take more than a minute.
        (tmp_path / "slow.toml").write_text('background_bytes_per_second = "192KiB"')
        slowly = ("--seeds", source, "--config", "slow.toml")
        newcomer = start(tmp_path, "member", receiver, "--data-dir", "b", *slowly)
        stack.callback(newcomer.kill)
        wait_for_a_table()

        kill(first)
        stack.callback(kill, start_member(tmp_path, source, "--data-dir", "a").process)
        wait_for_a_table()  # It may have blocks from before the kill.
        wait_for_a_table()

        kill(newcomer)
        with dynamokv.join(receiver, seeds=[source], data_dir=tmp_path / "b") as b:
            until(lambda: not b.status()["filling"], "the copy has ended", 3 * SECONDS)
            assert 0 < b.metrics()["counters"]["streamed_rows"] < len(VALUES)
            assert {key: b.get(key, consistency="ONE") for key in VALUES} == VALUES
