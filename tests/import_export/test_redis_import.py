"""Imports from a real Redis server."""

from __future__ import annotations

import io
import socket
import subprocess
import sys
import traceback
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dynamokv import BackupError, UsageError, backup
from dynamokv.bulk.ring_writes import RingWrites
from dynamokv.import_export.redis import redis_moves
from dynamokv.import_export.redis import redis_server as connection
from tests.support import needs
from tests.support.redis_server import PASSWORD, RedisServer, redis_server


@pytest.fixture(scope="module")
def running() -> Iterator[RedisServer]:
    with redis_server("--appendonly", "yes", "--appendfsync", "no") as found:
        yield found


@pytest.fixture
def server(running: RedisServer, monkeypatch: pytest.MonkeyPatch) -> RedisServer:
    monkeypatch.delenv("REDISCLI_AUTH", raising=False)
    running.client.flushall()
    return running


def refusal(kv: Any, url: str, kind: type[Exception], named: str) -> None:
    with pytest.raises(kind, match=named) as caught:
        backup.import_redis(kv, url)
    assert PASSWORD not in "".join(traceback.format_exception(caught.value, limit=0))


@pytest.mark.slow
def test_strings_are_copied_with_their_expiry(kv: Any, server: RedisServer) -> None:
    server.client.mset({"text": "Zoë", b"\xff": b"\x80\0", "number": 7, "empty": "", "mine": 1})
    server.client.set("session", "ada", ex=1000)
    kv.put("mine", "stays")
    assert backup.import_redis(kv, f"{server.url}?decode_responses=True") == (5, 1, 0, {})
    assert kv.read("session").ttl == pytest.approx(1000, abs=60)
    assert kv.read("text").ttl is None
    assert dict(kv) == {
        "text": "Zoë".encode(),
        b"\xff": b"\x80\0",
        "number": b"7",
        "empty": b"",
        "mine": "stays",
        "session": b"ada",
    }
    assert server.client.dbsize() == 6


def test_a_pause_of_the_ring_prolongs_no_expiry(kv: Any, server: RedisServer, monkeypatch) -> None:
    """The rest of a page got the ttls that Redis had reported before the pause."""
    for key in "abc":
        server.client.set(key, 1, ex=1000)
    pauses = [0]
    monkeypatch.setattr(connection, "monotonic", lambda: sum(pauses), raising=False)
    add = RingWrites.add
    monkeypatch.setattr(RingWrites, "add", lambda *row: add(*row) or pauses.append(300))
    backup.import_redis(kv, server.url)
    assert sorted(kv.read(key).ttl for key in "abc") == pytest.approx([400, 700, 1000], abs=60)


def test_a_pause_prolongs_no_expiry_on_the_way_back(ring, kv, server, monkeypatch) -> None:
    """A key's ttl was computed before the later ones of its pipeline were read."""
    kv.atomic("django").put(":1:visits", 1, ttl=1000)
    pipelines = redis_moves._pipelines

    def paused(strings):
        for pipeline in pipelines(strings):
            ring.advance(100)
            yield pipeline

    monkeypatch.setattr(redis_moves, "_pipelines", paused)
    backup.export_for(kv, server.url, "django", share=1)
    assert server.client.ttl(":1:visits") == pytest.approx(900, abs=50)


@pytest.mark.slow
def test_many_keys_take_few_round_trips(kv: Any, server: RedisServer, monkeypatch) -> None:
    monkeypatch.setattr(connection, "SCAN_KEYS", 100)
    monkeypatch.setattr(connection, "READ_BYTES", 150)
    pairs = {f"key-{number}": b"%d" % number for number in range(300)}
    server.client.mset(pairs)
    server.client.config_resetstat()
    assert backup.import_from(kv, server.url) == ("", 300, 0, 0)
    assert server.client.info("stats")["total_reads_processed"] < 60
    assert kv.batch_get(pairs) == pairs


def test_the_progress_has_the_part_that_is_done(kv: Any, server: RedisServer, monkeypatch) -> None:
    monkeypatch.setattr(connection, "SCAN_KEYS", 100)
    server.client.mset({f"key-{number}": 1 for number in range(400)})
    reports: list[backup.Progress] = []
    backup.import_redis(kv, server.url, match="key-1?", progress=reports.append)
    assert [it.done for it in reports[:4]] == [0.25, 0.5, 0.75, 1]


def test_counters_go_on_in_an_atomic_bucket(kv: Any, server: RedisServer) -> None:
    server.client.set("n:hits", 41, ex=1000)
    server.client.mset({"n:debt": -3, "n:zip": "007", "n:huge": 1 << 63, "other": 1})
    options = {"match": "n:*", "bucket": "counts", "atomic": True, "text": True}
    assert backup.import_redis(kv, server.url, **options).written == 4
    counts = kv.atomic("counts")
    assert (counts.incr("n:hits"), counts.incr("n:debt")) == (42, -2)
    assert counts.read("n:hits").ttl == pytest.approx(1000, abs=60)
    assert [counts.get(key) for key in ("n:zip", "n:huge", "other")] == ["007", str(1 << 63), None]


def test_keys_that_are_not_copied_fail_the_import_unless_accepted(
    kv: Any, server: RedisServer
) -> None:
    client = server.client
    client.hset("user:1", "name", "Ada")
    client.hset("user:2", "name", "Bob")
    client.rpush("queue", 1)
    client.mset({"fine": "é", "binary": b"\xff", "": 1, "k" * 1025: 1})
    client.setrange("too large", 2 << 20, "x")
    client.set("too large once encoded", "x" * (1 << 20))
    with pytest.raises(BackupError, match=r"^8 keys.*list: 1, such as b'queue'.*--accept-missing"):
        backup.import_redis(kv, server.url, text=True)
    assert dict(kv) == {"fine": "é"}
    assert backup.import_redis(kv, server.url, text=True, accept_missing=True).unsupported == {
        "hash": 2,
        "list": 1,
        "not UTF-8": 1,
        "key empty or over 1,024 bytes": 2,
        "value over 1 MiB": 2,
    }


def test_a_pattern_that_matches_nothing_is_refused(kv: Any, server: RedisServer) -> None:
    server.client.set("user:1", 1)
    with pytest.raises(UsageError, match="'users:"):
        backup.import_redis(kv, server.url, match="users:*")


def test_keys_may_change_during_the_import(kv: Any, server: RedisServer, monkeypatch) -> None:
    server.client.mset({"stays": 1, "goes": 1, "turns": 1})
    read = connection.Server._read

    def changed_first(self: Any, keys: list[bytes]) -> Any:
        server.client.delete("goes", "turns")
        server.client.rpush("turns", 1)
        return read(self, keys)

    monkeypatch.setattr(connection.Server, "_read", changed_first)
    done = backup.import_redis(kv, server.url, accept_missing=True)
    assert done == (1, 0, 1, {"type changed meanwhile": 1})


def test_a_socket_a_database_and_a_password_from_the_environment(
    kv: Any, server: RedisServer, monkeypatch
) -> None:
    server.client.mset({"in 0": 1, "in 3": 1})
    server.client.move("in 3", 3)
    monkeypatch.setenv("REDISCLI_AUTH", PASSWORD)
    backup.import_redis(kv, f"unix://{server.folder}/socket?db=3")
    assert list(kv) == ["in 3"]


@pytest.mark.slow
@needs.program("openssl")
def test_tls_checks_the_certificate(kv: Any, tmp_path: Path) -> None:
    key, certificate = str(tmp_path / "key"), str(tmp_path / "certificate")
    command = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=test"
    command += " -addext subjectAltName=IP:127.0.0.1"
    files = ["-keyout", key, "-out", certificate]
    subprocess.run([*command.split(), *files], check=True, capture_output=True)
    options = ["--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no"]
    with redis_server(*options, port_option="--tls-port") as server:
        server.client.set("a", 1)
        url = server.url.replace("redis:", "rediss:")
        refusal(kv, url, BackupError, "certificate verify failed")
        assert backup.import_redis(kv, f"{url}?ssl_ca_certs={certificate}").written == 1


def without_info(server: RedisServer) -> str:
    """The URL for a user who may only read keys."""
    server.client.execute_command("ACL", "SETUSER", "plain", "on", f">{PASSWORD}", "~*", "+@read")
    return server.url.replace("//", "//plain")


def test_one_node_of_a_cluster_is_not_taken_for_all(kv: Any, server: RedisServer) -> None:
    with pytest.raises(UsageError, match="omit --one-node"):
        backup.import_redis(kv, server.url, one_node=True)
    with socket.create_server(("127.0.0.1", 0)) as free:
        bus = str(free.getsockname()[1])
    with redis_server("--cluster-enabled", "yes", "--cluster-port", bus) as node:
        for url in (node.url, without_info(node)):
            refusal(kv, url, UsageError, "Redis Cluster.*--one-node")
            assert backup.import_redis(kv, url, one_node=True).written == 0


def test_a_replica_without_its_primary_is_refused(kv: Any) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with redis_server("--replicaof", "127.0.0.1", str(closed.getsockname()[1])) as replica:
            refusal(kv, replica.url, BackupError, "REPLICAOF NO ONE")
            replica.client.replicaof("NO", "ONE")
            assert backup.import_redis(kv, replica.url).written == 0


@pytest.mark.parametrize("may_ask", [True, False])
def test_a_restart_of_the_server_fails_the_import(kv: Any, server, may_ask) -> None:
    """The import went on with the cursor of the old process, and missed a quarter of the keys."""
    (path := server.folder / f"link-{may_ask}").symlink_to(server.folder / "socket")
    url = f"unix://{'' if may_ask else 'plain'}:{PASSWORD}@{path}"
    with redis_server() as successor:
        without_info(server), without_info(successor)

        def restart(_: backup.Progress) -> None:
            path.unlink()
            path.symlink_to(successor.folder / "socket")
            server.client.client_kill_filter(_type="normal", skipme=True)

        with pytest.raises(BackupError, match="restarted"):
            backup.import_redis(kv, url, progress=restart)


def test_a_new_connection_to_the_same_server_fails_nothing(kv: Any, server: RedisServer) -> None:
    def drop(_: backup.Progress) -> None:
        server.client.client_kill_filter(_type="normal", skipme=True)

    server.client.set("a", 1)
    assert backup.import_redis(kv, server.url, progress=drop).written == 1


def test_a_refused_command_is_an_error_and_no_empty_result(kv: Any, server: RedisServer) -> None:
    server.client.set("a", 1)
    rights = ["on", f">{PASSWORD}", "~*", "+scan", "+type", "+strlen", "+pttl"]
    server.client.execute_command("ACL", "SETUSER", "reader", *rights)
    url = server.url.replace("//", "//reader")
    refusal(kv, url, BackupError, "no permissions to run the 'get' command")
    server.client.execute_command("ACL", "SETUSER", "reader", "+get")
    assert backup.import_redis(kv, url).written == 1


def test_errors_have_no_password(kv: Any, server: RedisServer) -> None:
    address = f"127.0.0.1:{server.port}"
    refusal(kv, f"redis://:{PASSWORD}x@{address}", BackupError, f"at {address} .*Authentication")
    refusal(kv, f"{server.url}/99", BackupError, "DB index is out of range")
    refusal(kv, f"{server.url}?misspelt=1", BackupError, "misspelt")
    refusal(kv, f"{server.url}/sessions", UsageError, "invalid Redis URL")
    for character in "/?#[":
        url = f"redis://:{PASSWORD}{character}x@{address}"
        refusal(kv, url, UsageError, "percent-encode")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"redis://:{PASSWORD}@127.0.0.1:{closed.getsockname()[1]}"
        refusal(kv, url, BackupError, "refused")


def test_the_files_of_a_server_are_named(kv: Any, server: RedisServer) -> None:
    server.client.set("a", 1)
    server.client.save()
    files = [*server.folder.rglob("*.rdb"), *server.folder.rglob("*.aof*")]
    assert len(files) >= 2
    for file in files:
        with pytest.raises(UsageError, match=r"Redis (dump|append-only).* import redis://"):
            backup.import_from(kv, io.BytesIO(file.read_bytes()))


def test_the_missing_extra_is_named(kv: Any, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "redis", None)
    refusal(kv, f"unix://{tmp_path}/socket", UsageError, r"pip install 'dynamokv\[redis\]'")
