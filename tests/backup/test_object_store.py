"""Object stores, over the protocol of S3, at a server of this process."""

from __future__ import annotations

import logging
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from dynamokv import BackupError, UsageError, backup
from dynamokv.backup.targets import Target, open_target
from dynamokv.testing.ring import Ring

pytest.importorskip("obstore", reason="the extra s3 is not installed")
moto_server = pytest.importorskip("moto.server", reason="moto is not installed")

A, B = "20260101T000000Z", "20260102T000000Z"

SECRET: Final = "a-secret-that-is-never-printed"


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    """A server with one bucket."""
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = moto_server.ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    try:
        host, port = server.get_host_and_port()
        url = f"http://{host}:{port}"
        urllib.request.urlopen(urllib.request.Request(f"{url}/backups", method="PUT")).close()
        yield url
    finally:
        server.stop()


@pytest.fixture(autouse=True)
def environment(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """With credentials, the library asks no other host for any."""
    for name, value in {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": "an-id",
        "AWS_SECRET_ACCESS_KEY": SECRET,
        "AWS_REGION": "us-east-1",
    }.items():
        monkeypatch.setenv(name, value)


@pytest.fixture(params=["directory", "s3"])
def target(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Target]:
    """Both kinds."""
    place = str(tmp_path) if request.param == "directory" else f"s3://backups/{tmp_path.name}"
    found = open_target(place, writes=True)
    yield found
    found.close()


def test_targets_are_alike(target: Target) -> None:
    assert target.names() == {}
    large = bytes(range(256)) * 50_000
    target.write(f"{B}/large", large)
    target.write(f"{A}/small", b"small")
    assert target.names() == {f"{A}/small": 5, f"{B}/large": len(large)}
    assert target.read(f"{B}/large") == large
    assert target.read(f"{B}/large", 1000, 300) == large[1000:1300]
    with pytest.raises(BackupError, match=f"no readable file {A}/nothing"):
        target.read(f"{A}/nothing")
    target.delete(f"{A}/small")
    target.delete(f"{A}/small")
    assert target.names() == {f"{B}/large": len(large)}


FOREIGN = {
    "postgres/tonight.dump.tmp": b"another job is writing it",
    "postgres/000001.data": b"rows",
    "other-ring/20010101T000000Z/000001.data": b"dynamokv, of another place",
    "20010101T000000Z/dump.tmp": b"in a folder that is named after the time",
    "20010101T000000Z/manifest": b"files: 2",
    "20010101T000000Z/000001.data": b"rows of another program",
    "20010102T000000Z/000001.list": b"",
    "LOCK": b"the lock file of another program",
}


@pytest.mark.parametrize("kind", ["directory", "s3"])
def test_a_backup_leaves_files_of_other_programs_alone(kv: Any, kind: str, tmp_path: Path) -> None:
    place = str(tmp_path) if kind == "directory" else f"s3://backups/{tmp_path.name}"
    target = open_target(place)
    for name, content in FOREIGN.items():
        target.write(name, content)
    kv.put("key", 1)
    first = backup.create(kv, place, share=1, keep=1)
    second = backup.create(kv, place, share=1, keep=1)
    assert (first.pruned, second.pruned) == ([], [first.name])
    assert {name: target.read(name) for name in FOREIGN} == FOREIGN
    assert backup.verify(place) == (second.name, 1)


def test_a_ring_is_backed_up_and_restored(kv: Any, small_files: None) -> None:
    place = "s3://backups/rings/one/"
    kv.batch_put({f"key-{number}": number for number in range(300)})
    backup.create(kv, place, share=1)
    kv.put("key-7", "new")
    made = backup.create(kv, place, share=1, keep=1)
    assert (made.keys, made.read) == (300, 1)
    assert len(made.pruned) == 1
    assert [found.name for found in backup.find(place)] == [made.name]
    with Ring(1) as other:
        assert backup.restore(other[0], place)[1:] == (300, 0, 0)
        assert dict(other[0]) == dict(kv)
    with pytest.raises(BackupError, match="there is no backup in this location"):
        backup.verify("s3://backups/rings")


def test_errors_name_the_bucket_and_no_secret(
    kv: Any, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(BackupError, match="s3://nowhere cannot be listed") as caught:
        backup.create(kv, "s3://nowhere")
    error: BaseException | None = caught.value
    texts = [caplog.text]
    while error is not None:
        texts.append(f"{error} {error!r}")
        error = error.__cause__
    assert len(texts) >= 3
    assert SECRET not in "".join(texts)


@pytest.mark.parametrize(
    "url",
    [
        "s3://id:hunter2@backups/path",
        "s3://backups/path?secret=hunter2",
        "https://id:hunter2@example.org/path",
        "s3://",
        "",
    ],
)
def test_other_places_are_refused_without_being_repeated(kv: Any, url: str) -> None:
    with pytest.raises(UsageError, match="s3://BUCKET/PATH") as caught:
        backup.create(kv, url)
    assert "hunter2" not in str(caught.value)
