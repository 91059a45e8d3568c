"""The commands for members, and their bar of progress."""

from __future__ import annotations

import io
from typing import Any

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.cli.members import ChangeProgress, showing_changes
from tests.cli.commands import Terminal
from tests.waiting import until

A, B = "127.0.0.1:1", "127.0.0.1:2"


def status(left: int, blocked_by: str = "") -> dict[str, Any]:
    change = {"change": "leaving", "partitions": left, "rows": None, "blocked_by": blocked_by}
    return {"members": {"aa": {"address": A}}, "changes": {"aa": change} if left else {}}


def test_the_bar_fills_and_says_what_it_waits_for() -> None:
    update = ChangeProgress().update
    assert update(status(0)) == (0, "waiting")
    assert update(status(40)) == (0, f"{A} is leaving: 40 partitions left")
    blocked = f"waits for {B}"
    assert update(status(10, blocked)) == (0.75, f"{A} is leaving: 10 partitions left; {blocked}")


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


def test_members_leave_and_are_removed(capsys: pytest.CaptureFixture[str]) -> None:
    with dynamokv.join(partitions=16) as a, dynamokv.join(seeds=[a.address], partitions=16) as b:
        assert main(["plan", a.address, "--leaving", b.address, "--joining", "2"]) == 0
        lines = capsys.readouterr().out.splitlines()
        assert lines[0].endswith("of 32 copies would move")
        assert [line.split()[:2] for line in lines[2:]] == [["newcomer", "1"], ["newcomer", "2"]]
        assert main(["remove", a.address, b.address]) == 1
        assert "is up: call leave" in capsys.readouterr().err
        assert main(["leave", b.address]) == 0
        assert f"{b.address} has left the ring" in capsys.readouterr().out
        assert main(["leave", a.address]) == 1
        assert "cannot leave" in capsys.readouterr().err
