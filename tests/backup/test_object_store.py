"""Object stores, over the protocol of S3, at a server of this process."""

from __future__ import annotations

import logging
import os
import socket
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import pytest

from dynamokv import BackupError, UsageError, backup
from dynamokv.backup import object_store
from dynamokv.backup.targets import Target, open_target
from dynamokv.testing.ring import Ring

pytestmark = pytest.mark.slow

A, B = "20260101T000000Z", "20260102T000000Z"

SECRET: Final = "a-secret-that-is-never-printed"


class Store:
    """The application of moto, behind faults that a test sets.

    Attributes:
        refusal: the status and error code with which it answers a request; None to serve it.
    """

    def __init__(self) -> None:
        self.refusal: Callable[[dict[str, Any]], tuple[str, str] | None] = lambda _: None
        self._moto = pytest.importorskip("moto.server").create_backend_app("s3")

    def __call__(self, request: dict[str, Any], start: Any) -> Any:
        refusal = self.refusal(request)
        if refusal is None:
            return self._moto(request, start)
        request["wsgi.input"].read(int(request.get("CONTENT_LENGTH") or 0))
        start(refusal[0], [("Content-Type", "application/xml")])
        return [f"<Error><Code>{refusal[1]}</Code></Error>".encode()]


def put(url: str) -> None:
    urllib.request.urlopen(urllib.request.Request(url, method="PUT")).close()


@contextmanager
def serving(store: Store) -> Iterator[str]:
    from werkzeug.serving import make_server

    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = make_server("127.0.0.1", 0, store, threaded=True)
    thread = threading.Thread(target=server.serve_forever, args=[0.02])
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}"
    finally:
        server.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def store() -> Store:
    pytest.importorskip("obstore", reason="the extra s3 is not installed")
    return Store()


@pytest.fixture(scope="module")
def endpoint(store: Store) -> Iterator[str]:
    """A server with one bucket."""
    with serving(store) as url:
        put(f"{url}/backups")
        yield url


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The pauses between retries, which take no time."""
    found: list[float] = []
    monkeypatch.setattr(object_store, "time", SimpleNamespace(sleep=found.append))
    monkeypatch.setattr(object_store, "QUICK_RETRIES", 0)
    return found


@pytest.fixture(autouse=True)
def environment(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """With credentials, the library asks no other host for any."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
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
    with pytest.raises(BackupError, match=r"nowhere cannot be listed \(HTTP 404 NoSuchB") as caught:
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


def test_a_store_needs_no_bulk_delete_and_no_multipart_upload(
    kv: Any, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    refusal = ("501 Not Implemented", "NotImplemented")
    monkeypatch.setattr(
        store, "refusal", lambda it: refusal if it["REQUEST_METHOD"] == "POST" else None
    )
    first = backup.create(kv, "s3://backups/plain", share=1)
    assert backup.create(kv, "s3://backups/plain", share=1, keep=1).pruned == [first.name]
    open_target("s3://backups/plain").write(f"{A}/large", bytes(6 << 20))


@pytest.mark.parametrize(
    "refusal",
    [("503 Busy", "SlowDown"), ("429 Busy", "TooManyRequests"), ("400 Bad", "RequestTimeout")],
)
def test_a_store_may_throttle_each_request_for_a_minute(
    store: Store, pauses: list[float], monkeypatch: pytest.MonkeyPatch, refusal: tuple[str, str]
) -> None:
    monkeypatch.setattr(store, "refusal", lambda _: refusal if sum(pauses) < 60 else None)
    target, name = open_target("s3://backups/busy"), f"{A}/file"
    for request, result in [
        (lambda: target.write(name, b"data"), None),
        (target.names, {name: 4}),
        (lambda: target.read(name, 1, 2), b"at"),
        (lambda: target.delete(name), None),
    ]:
        pauses.clear()
        assert request() == result
        assert sum(pauses) >= 60


@pytest.mark.parametrize(
    ("status", "code", "cure", "seconds"),
    [
        ("503", "SlowDown", "try again later", 128),
        ("403", "AccessDenied", "allow these credentials", 0),
        ("403", "SignatureDoesNotMatch", "AWS_SECRET_ACCESS_KEY", 0),
        ("400", "QuotaExceeded", "check the bucket", 0),
    ],
)
def test_errors_have_the_code_of_the_store(
    store: Store,
    pauses: list[float],
    monkeypatch: pytest.MonkeyPatch,
    status: str,
    code: str,
    cure: str,
    seconds: int,
) -> None:
    monkeypatch.setattr(store, "refusal", lambda _: (f"{status} No", code))
    target, name = open_target("s3://backups/refusing"), f"{A}/file"
    for request in (target.names, lambda: target.write(name, b""), lambda: target.read(name)):
        pauses.clear()
        with pytest.raises(BackupError, match=rf"\(HTTP {status} {code}\): .*{cure}"):
            request()
        assert round(sum(pauses)) == seconds


def test_a_wrong_endpoint_is_reported_at_once(
    pauses: list[float], monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{closed.getsockname()[1]}")
        with pytest.raises(BackupError, match=r"\(no answer\): .*AWS_ENDPOINT_URL"):
            backup.find("s3://backups")
    assert not pauses


def test_a_store_that_has_answered_is_waited_for(
    store: Store, pauses: list[float], monkeypatch: pytest.MonkeyPatch
) -> None:
    target = open_target("s3://backups/restarting")
    target.names()

    def refusal(request: dict[str, Any]) -> None:
        if len(pauses) < 3:
            request["werkzeug.socket"].shutdown(socket.SHUT_RDWR)

    monkeypatch.setattr(store, "refusal", refusal)
    assert target.names() == {}
    assert len(pauses) == 3


@pytest.mark.parametrize("key", ["notes//a", "/a", "notes/../a", "", "{}//a", "{}/notes//a", "{}/"])
def test_keys_that_are_no_paths_stop_no_listing(endpoint: str, tmp_path: Path, key: str) -> None:
    place = f"backups/{tmp_path.name}"
    target, own = open_target(f"s3://{place}"), {f"{A}/000001.data": 4, f"{B}/manifest": 4}
    for name in own:
        target.write(name, b"data")
    put(f"{endpoint}/{place}/{key.format(A)}")
    assert own.items() <= target.names().items()


def test_an_endpoint_that_is_no_url_is_named(endpoint: str, monkeypatch) -> None:
    for wrong in (endpoint.removeprefix("http://"), f"{endpoint}\r"):
        monkeypatch.setenv("AWS_ENDPOINT_URL", wrong)
        with pytest.raises(UsageError, match="AWS_ENDPOINT_URL must be a URL"):
            backup.find("s3://bucket/path")


def test_a_key_that_no_listing_avoids_is_named(endpoint: str) -> None:
    put(f"{endpoint}/backups/odd//a")
    put(f"{endpoint}/backups/odd/notes//a")
    with pytest.raises(BackupError, match="the key 'odd/notes//a' is no valid path: rename"):
        backup.find("s3://backups/odd")
