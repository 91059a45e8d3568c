"""The commands for members, and their bar of progress.

A ring of real processes grows, loses a member and shrinks, and a client notices nothing.

Each read has to return what the last write put there, whichever members own the key by then.
"""

from __future__ import annotations

import io
import json
import re
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.cli.members import ChangeProgress, showing_changes
from dynamokv.cli.status import change_text
from tests.cli.commands import RunningMember, Terminal, start_member
from tests.support.ports import free_addresses
from tests.waiting import until

A, B = "127.0.0.1:1", "127.0.0.1:2"


def status(left: int, blocked_by: str = "") -> dict[str, Any]:
    change = {"change": "leaving", "partitions": left, "rows": None, "blocked_by": blocked_by}
    change |= {"rows_per_second": None, "seconds_left": None}
    return {"members": {"aa": {"address": A}}, "changes": {"aa": change} if left else {}}


def test_the_bar_fills_and_says_what_it_waits_for() -> None:
    update = ChangeProgress().update
    assert update(status(0)) == (0, "waiting")
    assert update(status(40)) == (0, f"{A} is leaving: 40 partitions left")
    blocked = f"waits for {B}"
    assert update(status(10, blocked)) == (0.75, f"{A} is leaving: 10 partitions left; {blocked}")


def test_the_bar_and_the_status_show_the_rate_and_the_time_left() -> None:
    moving = status(40)
    moving["changes"]["aa"] |= {"rows": 900_000, "rows_per_second": 10_000.2, "seconds_left": 90.0}
    pace = "10,000 rows/s, 1.5 min to go"
    assert ChangeProgress().update(moving) == (0, f"{A}: {pace}")
    assert change_text(A, moving["changes"]["aa"]).endswith(f"about 900,000 rows; {pace}")


def test_the_bar_is_for_terminals_only(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynamokv.cli.members.POLL_SECONDS", 0.001)
    terminal, pipe = Terminal(), io.StringIO()
    with showing_changes(lambda: status(40), terminal):
        until(terminal.getvalue, "the bar is there")
    assert "40 partitions left" in terminal.getvalue()
    assert terminal.getvalue().endswith("\r\x1b[K")
    with showing_changes(lambda: status(40), pipe):
        pass
    assert pipe.getvalue() == ""


@pytest.mark.slow
def test_members_leave_and_are_removed(capsys: pytest.CaptureFixture[str]) -> None:
    with dynamokv.join(partitions=16) as a, dynamokv.join(seeds=[a.address], partitions=16) as b:
        assert main(["plan", a.address, "--leaving", b.address, "--joining", "2"]) == 0
        lines = capsys.readouterr().out.splitlines()
        assert lines[0].endswith("of 32 copies would move")
        assert [line.split()[:2] for line in lines[2:4]] == [["newcomer", "1"], ["newcomer", "2"]]
        assert "weight 1, without a zone" in lines[-1]
        assert main(["plan", a.address, "--joining", "1", "--zone", "z", "--n", "4"]) == 0
        assert re.search("n=4.*zone 'z'", capsys.readouterr().out)
        assert main(["change-n", a.address, "2"]) == 1
        assert "--accept-risk" in capsys.readouterr().err
        assert main(["change-n", a.address, "--accept-risk", "2"]) == 0
        assert main(["change-n", a.address, "2"]) == main(["stay", b.address]) == 0
        assert a.status()["n"] == 2
        assert main(["remove", a.address, b.address]) == 1
        assert "is up: call leave" in capsys.readouterr().err
        assert main(["leave", b.address]) == 0
        assert f"{b.address} has left the ring" in capsys.readouterr().out
        assert main(["leave", a.address]) == 1
        assert "cannot leave" in capsys.readouterr().err


KEYS = 100
PAUSE_SECONDS = 0.002
"""Between two calls. Without it, the client takes all of the machine from the ring."""


class Traffic:
    """A client that writes, and reads what it wrote."""

    def __init__(self, client: dynamokv.Client) -> None:
        self.client = client
        self.written: dict[str, int] = {}
        self.calls = 0
        self.failures: list[str] = []
        self.ended = threading.Event()
        self.call = threading.Lock()

    def run(self) -> None:
        while not self.ended.wait(PAUSE_SECONDS):
            key, value = f"key-{self.calls % KEYS}", self.calls
            with self.call:
                self.check(key, value)
            self.calls += 1

    def check(self, key: str, value: int) -> None:
        try:
            receipt = self.client.put(key, value)
            found = self.client.get(key)
        except dynamokv.DynamoKVError as error:
            self.failures.append(f"call {value}: {type(error).__name__}: {error}")
        else:
            # On a busy machine a fallback member may stand in, and a read may miss such a write.
            if found != value and not receipt.sloppy:
                self.failures.append(f"call {value}: read {found}")
            self.written[key] = value

    def go_on(self) -> None:
        """Return after some further calls."""
        wanted = self.calls + KEYS
        until(lambda: self.calls >= wanted, "the client goes on")
        assert self.failures == []


def states(client: dynamokv.Client) -> set[str]:
    return {member["state"] for member in client.status()["members"].values()}


@contextmanager
def traffic(nodes: list[str]) -> Iterator[Traffic]:
    with dynamokv.connect(nodes) as client:
        found = Traffic(client)
        thread = threading.Thread(target=found.run)
        thread.start()
        try:
            yield found
        finally:
            found.ended.set()
            thread.join()


def end(member: RunningMember) -> None:
    if member.process.poll() is None:
        member.process.kill()
    member.process.communicate()


@pytest.mark.slow
def test_a_ring_grows_and_shrinks_while_a_client_works(tmp_path: Path) -> None:
    seeds = free_addresses(3)
    (tmp_path / "ring.toml").write_text(f"seeds = {json.dumps(seeds)}\n")
    with ExitStack() as running:

        def begin(address: str, name: str, *options: str) -> RunningMember:
            member = start_member(
                tmp_path, address, "--config", "ring.toml", "--data-dir", name, *options
            )
            running.callback(end, member)
            return member

        with ThreadPoolExecutor(3) as pool:
            first = list(pool.map(begin, seeds, "abc"))
        with traffic([first[0].address, first[1].address]) as client:
            client.go_on()
            fourth = begin("127.0.0.1:0", "d", "--leave")
            client.go_on()
            with client.call:
                # A write that the killed process coordinates could not say what became of it.
                first[2].process.kill()
                until(lambda: "down" in states(client.client), "the others miss it")
            client.go_on()
            client.client.remove(first[2].address)
            client.go_on()
            assert "has left the ring" in fourth.stop(signal.SIGTERM)
            client.go_on()
            members = client.client.status()["members"].values()
            assert {member["address"] for member in members} == set(seeds[:2])
            written = client.written
        with dynamokv.connect(seeds[:2]) as other:
            assert other.batch_get(written) == written


@pytest.mark.parametrize(
    ("words", "ring", "target"),
    [
        ("drop-region a:1 --timeout 5 us", "a:1", "us"),
        ("drop-region --accept-loss a:1 us", "a:1", "us"),
        ("drop-region us --accept-loss", "-", "us"),
        ("leave a:1 --timeout 5 b:2", "a:1", "b:2"),
        ("stay a:1 --timeout 5 b:2", "a:1", "b:2"),
        ("stay a:1 --timeout 5", "a:1", "a:1"),
    ],
)
def test_an_option_may_stand_between_the_ring_and_what_is_changed(monkeypatch, words, ring, target):
    """The word after the option was refused as an unrecognized argument."""
    changes = []
    monkeypatch.setattr(
        "dynamokv.cli.members._change", lambda it, _, done: changes.append((it.address, done)) or 0
    )
    assert main(words.split()) == 0
    [(address, done)] = changes
    assert address == ring
    assert target in done.replace("'", " ").split()
