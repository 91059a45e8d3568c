"""The descriptor reserve: peers can connect while the application has used up all descriptors."""

from __future__ import annotations

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

import dynamokv
from dynamokv.transport.reserve import SIZE, SPENT_SECONDS, Reserve
from tests.shortage import descriptors_left, nothing_left
from tests.transport.ends import ends
from tests.waiting import until, until_async

LOOPBACK = "127.0.0.1:0"


def test_it_leaves_the_application_the_other_half() -> None:
    with nothing_left(), descriptors_left(10) as hoard:
        reserve = Reserve()
        reserve.begin()
        assert hoard.take_all() == 5
        reserve.close()


def test_it_is_spent_only_where_there_are_no_others() -> None:
    with nothing_left(), descriptors_left(2 * SIZE) as hoard:
        reserve = Reserve()
        reserve.begin()
        assert reserve.spend(3, 0.0)
        assert hoard.take_all() == SIZE, "nothing was spent"
        assert reserve.spend(3, 0.0)
        assert hoard.take_all() == 3
        hoard.free(6)
        reserve.tick(SPENT_SECONDS / 2)
        assert hoard.take_all() == 6, "not at once"
        hoard.free(6)
        reserve.tick(SPENT_SECONDS)
        assert hoard.take_all() == 3
        assert reserve.spend(SIZE, 0.0)
        assert hoard.take_all() == SIZE
        assert not reserve.spend(1, 0.0)
        reserve.close()


def test_a_connection_that_waits_is_helped_in() -> None:
    with (
        nothing_left(),
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()),
        descriptors_left(2 * SIZE) as hoard,
    ):
        reserve = Reserve()
        reserve.watch(server.fileno())
        reserve.begin()
        hoard.take_all()
        with pytest.raises(OSError, match="Too many open files"):
            server.accept()
        reserve.tick(0.0)
        server.accept()[0].close()
        reserve.close()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_link_that_finds_no_descriptor_is_made_later(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with ends(3) as (a, b, c):
        addresses = [end.transport.bind(LOOPBACK) for end in (b, c)]
        a.transport.connect(b"peer", addresses[0])
        await until_async(lambda: a.up.get(b"peer"), "the first link")
        with descriptors_left(0):
            a.transport.connect(b"peer", addresses[1])
            a.transport.connect(b"other", addresses[0])
            assert a.transport.is_up(b"peer"), "the old link is kept until there is a new one"
            assert a.transport.send(b"peer", b"frame")
            assert caplog.text.count("no file descriptors are left for peers") == 1
        await until_async(lambda: b.frames == [b"frame"], "the frame")
        await until_async(lambda: a.up.get(b"other"), "the link that was refused")
        await until_async(lambda: a.links.count((b"peer", True)) == 2, "the link to elsewhere")
        assert a.transport.send(b"peer", b"frame")
        await until_async(lambda: c.frames == [b"frame"], "the frame")


ROOT = Path(__file__).resolve().parents[2]

PEER = """
import sys, dynamokv
seed, folder = sys.argv[1:]
address = "127.0.0.1:0"
for line in sys.stdin:
    if line == "come\\n":
        kv = dynamokv.join(address, seeds=[seed], data_dir=folder, timeout=20)
        address = kv.address
    else:
        kv.close()
    print("done", flush=True)
"""

CLIENTS = """
import sys, dynamokv
try:
    clients = [dynamokv.connect([sys.argv[1]], timeout=5) for _ in range(int(sys.argv[2]))]
except dynamokv.JoinError as error:
    print(type(error).__name__)
else:
    print("connected")
"""


class Peer:
    """Another member, in a process of its own."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def tell(self, what: str) -> None:
        """Have it ``come`` or ``go``, without waiting for it."""
        assert self._process.stdin is not None
        self._process.stdin.write(what + "\n")
        self._process.stdin.flush()

    def wait(self) -> None:
        """Until it has done what it was told."""
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "done\n"


@contextmanager
def peer(seed: str, folder: Path) -> Iterator[Peer]:
    command = [sys.executable, "-c", PEER, seed, str(folder)]
    with subprocess.Popen(
        command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield Peer(process)
        finally:
            process.kill()


def come_and_go(top: Path, numbers: range) -> None:
    """With each number of free descriptors, all other members restart."""
    with ExitStack() as stack:
        kv = stack.enter_context(dynamokv.join("127.0.0.1:0", data_dir=top / "a"))
        peers = [stack.enter_context(peer(kv.address, top / name)) for name in "bc"]

        def all_up() -> bool:
            members = kv.status()["members"].values()
            return [member["state"] for member in members] == ["up"] * (1 + len(peers))

        for one in peers:
            one.tell("come")
            one.wait()
        until(all_up, "the ring")
        for number in numbers:
            with descriptors_left(number):
                for what in ("go", "come"):
                    for one in peers:
                        one.tell(what)
                    for one in peers:
                        one.wait()
                kv.put("number", number)
            until(all_up, f"all are up again after a shortage with {number} left", 5.0)
            assert kv.get("number") == number


@pytest.mark.slow
def test_members_restart(tmp_path: Path) -> None:
    come_and_go(tmp_path, range(0, 8, 7))


@pytest.mark.chaos
@pytest.mark.timeout(900)
def test_members_restart_with_any_number_of_descriptors(tmp_path: Path) -> None:
    come_and_go(tmp_path, range(61))


def clients(address: str) -> subprocess.Popen[str]:
    """A process that opens more clients than a member's reserve has room for."""
    command = [sys.executable, "-c", CLIENTS, address, "30"]
    return subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)


def outcome(process: subprocess.Popen[str]) -> str:
    with process:
        assert process.stdout is not None
        return process.stdout.read()


@pytest.mark.slow
def test_clients_that_cannot_be_accepted_hear_so_in_time() -> None:
    with dynamokv.join("127.0.0.1:0") as kv:
        with descriptors_left(20) as hoard:
            process = clients(kv.address)
            hoard.take_all()
            assert outcome(process) == "JoinTimeout\n"
            kv.put("key", "still served")
        assert outcome(clients(kv.address)) == "connected\n"
        assert kv.get("key") == "still served"
