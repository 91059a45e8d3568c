"""``dynamokv member`` and ``dynamokv status``, as somebody at a shell uses them."""

from __future__ import annotations

import json
import signal
import socket
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import httpx2
import pytest

import dynamokv
from dynamokv.cli import main
from tests.cli.commands import RunningMember, start, start_member
from tests.documents import complaints
from tests.network import in_own_network
from tests.support.ports import free_addresses
from tests.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture
def founder(tmp_path: Path) -> Iterator[RunningMember]:
    member = start_member(tmp_path, "127.0.0.1:0", "--data-dir", "data")
    yield member
    if member.process.poll() is None:
        member.process.kill()
        member.process.communicate()


def test_it_serves_and_comes_back_with_its_data(tmp_path: Path, founder: RunningMember) -> None:
    assert founder.greeting.endswith("ring 'dynamokv', 1 of 1 members up; data in data")
    with dynamokv.connect([founder.address]) as client:
        client.put("k", "v")
    farewell = founder.stop(signal.SIGTERM)
    assert farewell == "stopped: it keeps its place, and comes back with data"
    again = start_member(tmp_path, founder.address, "--data-dir", "data")
    assert (again.member_id, again.address) == (founder.member_id, founder.address)
    with dynamokv.connect([again.address]) as client:
        assert client.get("k") == "v"
    again.stop(signal.SIGINT)


def test_settings_come_from_arguments_file_and_environment(tmp_path: Path) -> None:
    (tmp_path / "member.toml").write_text('cluster = "shop"\nzone = "file"\nn = 2\n', "utf-8")
    member = start_member(tmp_path, "127.0.0.1:0", "--config", "member.toml", "--zone", "argument")
    assert "ring 'shop'" in member.greeting
    with dynamokv.connect([member.address], cluster="shop") as client:
        status = client.status()
    assert status["n"] == 2
    assert [found["zone"] for found in status["members"].values()] == ["argument"]
    assert "cannot come back" in member.stop(signal.SIGTERM)


def test_it_reads_its_rate_limits_again(tmp_path: Path) -> None:
    settings = tmp_path / "member.toml"
    settings.write_text('bucket_rate_limits = "carts=1/s"\nclient_rate_limit = "1/s"\n', "utf-8")
    member = start_member(tmp_path, "127.0.0.1:0", "--config", "member.toml")
    with dynamokv.connect([member.address]) as client:

        def is_limited() -> bool:
            try:
                for _ in range(3):
                    client.bucket("carts").get("ada")
            except dynamokv.RateLimited:
                return True
            return False

        assert is_limited()
        settings.write_text("client_rate_limit = 'nonsense'\n", "utf-8")
        member.process.send_signal(signal.SIGHUP)
        assert member.process.stderr is not None
        assert "the rate limits stay as they are: " in member.process.stderr.readline()
        assert is_limited()
        settings.write_text('bucket_rate_limits = "others=1/s"\n', "utf-8")
        member.process.send_signal(signal.SIGHUP)
        until(lambda: not is_limited(), "the limits are gone")
    member.stop(signal.SIGTERM)


def test_seeds_may_be_words_or_have_commas(tmp_path: Path, founder: RunningMember) -> None:
    seeds = [founder.address, "127.0.0.1:1"]
    members = [
        start_member(tmp_path, "127.0.0.1:0", "--seeds", *seeds),
        start_member(tmp_path, "127.0.0.1:0", "--seeds", ",".join(seeds)),
    ]
    with dynamokv.connect([founder.address]) as client:
        assert len(client.status()["members"]) == 3
    for member in members:
        assert "cannot come back" in member.stop(signal.SIGTERM)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_it_can_be_stopped_while_it_waits_for_its_ring(tmp_path: Path, number: int) -> None:
    data_dir = tmp_path / "data"
    process = start(
        tmp_path, "member", "127.0.0.1:0", "--seeds", "127.0.0.1:1", "--data-dir", str(data_dir)
    )
    until(lambda: (data_dir / "LOCK").exists(), "the store is open")
    process.send_signal(number)
    output, errors = process.communicate(timeout=20)
    assert (process.returncode, complaints(errors)) == (0, "")
    assert output == "stopped before the member had joined a ring\n"


def test_status_shows_every_member_and_its_metrics(capsys: pytest.CaptureFixture[str]) -> None:
    a = dynamokv.join("127.0.0.1:0", partitions=64)
    b = dynamokv.join("127.0.0.1:0", seeds=[a.address], partitions=64)
    c = dynamokv.join("127.0.0.1:0", seeds=[a.address], partitions=64)
    with a, b:
        with c:
            for member in (a, b, c):
                member.put("k", "v")
                member.get("k")
            assert main(["status", "--all", a.address]) == 0
            everyone = capsys.readouterr().out
        until(lambda: len(a.status()["members"]) == 2, "the others have replaced it")
        assert main(["status", "--all", a.address]) == 0
        two = capsys.readouterr().out
        assert main(["status", a.address, "--json"]) == 0
        document = json.loads(capsys.readouterr().out)

    assert "3 members, 3 copies of each key, 64 partitions" in everyone
    assert "(serving, healthy)" in everyone
    rows = everyone.splitlines()[4:7]
    assert len({row.split()[0] for row in rows}) == len(rows) == 3
    for row in rows:
        assert row.split()[2:4] == ["up", dynamokv.__version__]
        assert row.count(" ms") == 2
        assert " 33% " in row
    details = [part.splitlines() for part in everyone.split("\n\n")[3:-1]]
    assert [lines[0].split()[1] for lines in details] == ["hints", "space", "local", "goes"]
    assert all(len(lines) == 4 for lines in details)
    assert everyone.splitlines()[-1].startswith("rollback to ")
    assert two.count(" up ") == 2
    assert len(document["status"]["members"]) == 2
    assert len(document["metrics"]) == 2
    assert all(found["storage_used"] > 0 for found in document["metrics"].values())


@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]"])
def test_a_member_answers_probes_while_it_waits_for_its_ring(tmp_path: Path, host: str) -> None:
    ring, web = free_addresses(2)
    url = f"http://{web.replace('127.0.0.1', host)}"
    if host == "[::1]":
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError:
            pytest.skip("this machine has no IPv6")

    def is_waiting() -> bool:
        with suppress(httpx2.ConnectError):
            return (
                "this process has not joined a ring"
                in httpx2.get(f"{url}/readyz", timeout=20, trust_env=False).text
            )
        return False

    waits = ("--seeds", ring, "--expect-members", "3")
    with start(
        tmp_path, "member", ring, *waits, "--http-details", "--http", url.removeprefix("http://")
    ) as process:
        try:
            until(is_waiting, "/readyz says that it joins")
            assert httpx2.get(f"{url}/livez", timeout=20, trust_env=False).status_code == 200
        finally:
            process.terminate()
        assert process.wait(20) == 0


def test_a_member_answers_probes(tmp_path: Path) -> None:
    ring, web = free_addresses(2)
    with start(tmp_path, "member", ring, "--http", web, "--http-details") as process:
        try:
            assert process.stdout is not None
            assert "serves at" in process.stdout.readline()
            assert httpx2.get(f"http://{web}/readyz", timeout=20).json()["ready"]
            assert "dynamokv_ready 1.0" in httpx2.get(f"http://{web}/metrics", timeout=20).text
        finally:
            process.terminate()
        assert process.wait(20) == 0


@pytest.mark.parametrize("form", ["url", "options"])
def test_seeds_and_a_secret_give_the_address(tmp_path: Path, form: str) -> None:
    secret = tmp_path / "secret"
    secret.write_text(dynamokv.new_secret())
    secret.chmod(0o600)
    url = f"dynamokv://{tmp_path}/ring?seeds=127.0.0.5&secret_file={secret}"
    options = ["--seeds", "127.0.0.5", "--secret-file", str(secret), "--engine", "memory"]
    words = [url] if form == "url" else options

    def run() -> None:
        member = start_member(tmp_path, *words, "--expect-members", "1")
        try:
            assert member.address == "127.0.0.5:7401"
            assert main(["status", "--check", url]) == 0
        finally:
            member.stop(signal.SIGTERM)

    in_own_network(run)
