"""Object stores, over the protocol of S3, at a server of this process."""

from __future__ import annotations

import logging
import os
import signal
import socket
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final

import pytest

from dynamokv import BackupError, UsageError, backup
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.backup import object_store
from dynamokv.backup.s3_settings import store_options
from dynamokv.backup.targets import Target, open_target
from dynamokv.cli import main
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
def serving(store: Store, certificate: Path | None = None) -> Iterator[str]:
    from werkzeug.serving import make_server

    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = make_server(
        "127.0.0.1", 0, store, threaded=True, ssl_context=certificate and (certificate, certificate)
    )
    thread = threading.Thread(target=server.serve_forever, args=[0.02])
    thread.start()
    try:
        yield f"{'https' if certificate else 'http'}://127.0.0.1:{server.server_port}"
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
    monkeypatch.setattr(object_store.ObjectStoreTarget, "_pause", staticmethod(found.append))
    monkeypatch.setattr(object_store, "QUICK_RETRIES", 0)
    return found


@pytest.fixture(autouse=True)
def environment(endpoint: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With these, the library asks no other host, also for credentials."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": "an-id",
        "AWS_SECRET_ACCESS_KEY": SECRET,
        "AWS_REGION": "us-east-1",
        "AWS_METADATA_ENDPOINT": endpoint,
        "AWS_EC2_METADATA_SERVICE_ENDPOINT": endpoint,
        "AWS_CONFIG_FILE": str(tmp_path / "config"),
        "AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "credentials"),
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
        other[0].batch_put({"key-7": "wrong", "key-8": "right"})
        assert backup.restore(other[0], place, key="key-7", exact=True).changed == 1
        assert (other[0]["key-7"], other[0]["key-8"]) == ("new", "right")
    with backup.read(place) as saved:
        assert saved["key-7"] == "new"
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


def test_a_key_that_no_listing_avoids_is_named(endpoint: str) -> None:
    put(f"{endpoint}/backups/odd//a")
    put(f"{endpoint}/backups/odd/notes//a")
    with pytest.raises(BackupError, match="the key 'odd/notes//a' is no valid path: rename"):
        backup.find("s3://backups/odd")


def archive(store: Store, monkeypatch, is_archived: Callable[[str], bool]) -> None:
    def refusal(request):
        if request["REQUEST_METHOD"] == "GET" and is_archived(request["PATH_INFO"]):
            return "403 Forbidden", "InvalidObjectState"
        return None

    monkeypatch.setattr(store, "refusal", refusal)


def test_archived_data_is_copied_again_and_pruned(kv, store, monkeypatch) -> None:
    """The backup referred to it, succeeded, and deleted the older ones."""
    place = "s3://backups/archived-data"
    kv.batch_put(dict.fromkeys("abc", 1))
    first = backup.create(kv, place, share=1)
    second = backup.create(kv, place, share=1, keep=1)
    archive(store, monkeypatch, lambda path: path.endswith(f"{first.name}/000001.data"))
    with pytest.raises(BackupError, match="archived; thaw"):
        backup.verify(place)
    made = backup.create(kv, place, share=1, keep=1)
    assert (made.read, made.pruned) == (3, [second.name])
    assert backup.verify(place) == (made.name, 3)
    assert all(it.startswith(made.name) for it in open_target(place).names())


def test_a_backup_needs_no_object_that_a_rule_for_old_ones_deletes(kv, monkeypatch) -> None:
    """Unchanged values stayed in the first backup's files, whose expiry broke all backups."""
    place, clock = "s3://backups/expiring", Internals(kv).clock
    began_ms, read = clock.wall_ms(), []
    kv.put("a", 1)
    for day in (0, 6, 8, 14):
        with monkeypatch.context() as patch:
            patch.setattr(type(clock), "wall_ms", lambda _, day=day: began_ms + day * 86_400_000)
            read.append(backup.create(kv, place, share=1).read)
    assert read == [1, 0, 1, 0]


def test_a_wholly_archived_backup_is_left_alone(kv, store, monkeypatch) -> None:
    place = "s3://backups/archived"
    kv.put("a", 1)
    first = backup.create(kv, place, share=1)
    archive(store, monkeypatch, lambda path: first.name in path)
    with pytest.raises(BackupError, match="archived: thaw"):
        backup.verify(place)
    made = backup.create(kv, place, share=1, keep=1)
    assert (made.pruned, backup.verify(place)) == ([], (made.name, 1))
    archive(store, monkeypatch, lambda _: False)
    assert backup.verify(place, name=first.name) == (first.name, 1)


def test_uploads_get_a_checksum_once_the_store_asks_for_one(kv, store, monkeypatch) -> None:
    """A bucket with Object Lock took no backup."""
    checksums = []

    def refusal(request):
        if request["REQUEST_METHOD"] == "PUT":
            checksums.append("HTTP_X_AMZ_CHECKSUM_SHA256" in request)
            return None if checksums[-1] else ("400 Bad", "MissingContentMD5")
        return None

    monkeypatch.setattr(store, "refusal", refusal)
    kv.put("a", 1)
    backup.create(kv, "s3://backups/locked", share=1)
    assert (checksums, backup.verify("s3://backups/locked")[1]) == ([False, True, True, True], 1)
    monkeypatch.setattr(store, "refusal", lambda _: ("400 Bad", "MissingContentMD5"))
    with pytest.raises(BackupError, match="cannot send Content-MD5"):
        open_target("s3://backups/locked").write(f"{A}/file", b"data")


def test_only_keep_needs_the_right_to_delete(kv, store, monkeypatch) -> None:
    """After one interrupted backup, all later ones failed."""
    place, denied = "s3://backups/append-only", ("403 Forbidden", "AccessDenied")
    open_target(place).write(f"{A}/000001.data", b"dynamokv, interrupted")
    monkeypatch.setattr(
        store, "refusal", lambda it: denied if it["REQUEST_METHOD"] == "DELETE" else None
    )
    backup.create(kv, place, share=1)
    with pytest.raises(BackupError, match="is complete, but older files remain"):
        backup.create(kv, place, share=1, keep=1)


def write_certificates(folder: Path) -> tuple[Path, Path]:
    """The files of an authority, and of a server on loopback with its key."""
    x509 = pytest.importorskip("cryptography.x509")
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("authority", "server")}
    now, day, pem = datetime.now(UTC), timedelta(1), serialization.Encoding.PEM
    hosts = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
    for name, key in keys.items():
        issuer, subject = (x509.Name.from_rfc4514_string(f"CN={it}") for it in ("authority", name))
        draft = x509.CertificateBuilder(issuer, subject, key.public_key(), 1, now - day, now + day)
        draft = draft.add_extension(x509.BasicConstraints(name == "authority", None), True)
        signed = draft.add_extension(hosts, False).sign(keys["authority"], hashes.SHA256())
        plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        private = key.private_bytes(pem, *plain) if name == "server" else b""
        (folder / name).write_bytes(signed.public_bytes(pem) + private)
    return folder / "authority", folder / "server"


def test_a_private_authority_is_trusted_once_it_is_named(store, tmp_path, monkeypatch, pauses):
    authority, server = write_certificates(tmp_path)
    with serving(store, server) as url:
        monkeypatch.setenv("AWS_ENDPOINT_URL", url)
        with pytest.raises(BackupError, match=r"UnknownIssuer.*AWS_CA_BUNDLE"):
            backup.find("s3://backups/private")
        monkeypatch.setenv("AWS_CA_BUNDLE", str(authority))
        open_target("s3://backups/private").write(f"{A}/file", b"data")
        monkeypatch.delenv("AWS_CA_BUNDLE")
        (tmp_path / "config").write_text(f"[default]\nca_bundle = {authority}")
        assert open_target("s3://backups/private").names() == {f"{A}/file": 4}


def request_of_a_listing(store: Store, monkeypatch) -> dict[str, Any]:
    seen: list[dict[str, Any]] = []
    monkeypatch.setattr(store, "refusal", seen.append)
    assert backup.find("s3://backups/nothing") == []
    return seen[-1]


def test_blanks_and_empty_variables_do_not_count(store, endpoint, monkeypatch) -> None:
    for name, value in {
        "AWS_ENDPOINT_URL": f"{endpoint.upper()}/\r",
        "AWS_ENDPOINT_URL_S3": "",
        "AWS_ACCESS_KEY_ID": "an-id\n",
        "AWS_SESSION_TOKEN": "",
        "AWS_REGION": "",
        "AWS_DEFAULT_REGION": " eu-west-1",
        "AWS_PROFILE": "",
        "AWS_CA_BUNDLE": "",
    }.items():
        monkeypatch.setenv(name, value)
    request = request_of_a_listing(store, monkeypatch)
    assert all(it in request["HTTP_AUTHORIZATION"] for it in ("=an-id/", "/eu-west-1/"))
    assert "HTTP_X_AMZ_SECURITY_TOKEN" not in request


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("AWS_ENDPOINT_URL", "127.0.0.1:9"),
        ("AWS_ENDPOINT_URL", '"http://127.0.0.1:9"'),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:90000"),
        ("AWS_ENDPOINT_URL", f"http://id:{SECRET}@127.0.0.1:9"),
        ("AWS_REGION", "EU (Ireland)"),
        ("AWS_SECRET_ACCESS_KEY", f"'{SECRET}'"),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_SESSION_TOKEN", f"{SECRET}\n{SECRET}"),
        ("AWS_CA_BUNDLE", "/no/such/file"),
        ("AWS_CA_BUNDLE", __file__.replace("test_object_store", "conftest")),
        ("AWS_PROFILE", "absent"),
        ("AWS_CHECKSUM_ALGORITHM", "md5"),
        ("AWS_UNSIGNED_PAYLOAD", ""),
    ],
)
def test_a_malformed_variable_is_named(monkeypatch, name: str, value: str) -> None:
    monkeypatch.setenv(name, value)
    with pytest.raises((UsageError, BackupError), match=name) as caught:
        backup.find("s3://backups")
    assert SECRET not in str(caught.value)
    assert "check the bucket" not in str(caught.value)


@pytest.fixture
def without_keys(monkeypatch) -> None:
    """The metadata endpoint stays that of the test's own server."""
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"):
        monkeypatch.delenv(name)


def test_a_profile_gives_keys_and_region(store, tmp_path, monkeypatch, without_keys) -> None:
    keys = "[{0}]\naws_access_key_id = {0}-id\naws_secret_access_key = 100%\n"
    (tmp_path / "credentials").write_text(keys.format("default") + keys.format("ops"))
    (tmp_path / "config").write_text("[profile ops]\nregion = eu-north-1\n")
    assert "=default-id/" in request_of_a_listing(store, monkeypatch)["HTTP_AUTHORIZATION"]
    monkeypatch.setenv("AWS_PROFILE", "ops")
    signed = request_of_a_listing(store, monkeypatch)["HTTP_AUTHORIZATION"]
    assert all(it in signed for it in ("=ops-id/", "/eu-north-1/"))


@pytest.mark.parametrize(
    ("config", "url"),
    [
        ("endpoint_url = {}", "http://localhost:9"),
        ("services = own\n[services own]\ns3 =\n  endpoint_url = {}", "http://localhost:9"),
        ("endpoint_url = {}\ns3 =\n  addressing_style = virtual", "http://ours.localhost:9"),
    ],
)
def test_a_profile_gives_the_endpoint(tmp_path, monkeypatch, config: str, url: str) -> None:
    (tmp_path / "config").write_text("[default]\n" + config.format("http://localhost:9"))
    monkeypatch.delenv("AWS_ENDPOINT_URL")
    assert store_options("ours")["aws_endpoint_url_s3"] == url


def test_boto3_fetches_the_credentials_of_a_profile(store, tmp_path, monkeypatch, without_keys):
    (tmp_path / "keys").write_text('{"Version": 1, "AccessKeyId": "made", "SecretAccessKey": "x"}')
    (tmp_path / "config").write_text(f"[default]\ncredential_process = cat {tmp_path}/keys")
    assert "=made/" in request_of_a_listing(store, monkeypatch)["HTTP_AUTHORIZATION"]
    (tmp_path / "keys").unlink()
    with pytest.raises(UsageError, match="gives no credentials"):
        backup.find("s3://backups")
    monkeypatch.setitem(sys.modules, "boto3", None)
    with pytest.raises(UsageError, match=r"credential_process.*pip install boto3"):
        backup.find("s3://backups")


def test_missing_credentials_are_named(store, monkeypatch, without_keys, pauses) -> None:
    monkeypatch.setattr(store, "refusal", lambda _: ("404 Not Found", ""))
    with pytest.raises(BackupError, match=r"no credentials.*AWS_PROFILE"):
        backup.find("s3://backups")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with pytest.raises(UsageError, match="no credentials"):
        backup.find("s3://backups")


def test_a_bucket_of_another_region_is_named(store, monkeypatch) -> None:
    monkeypatch.setattr(store, "refusal", lambda _: ("301 Moved", "PermanentRedirect"))
    with pytest.raises(BackupError, match="another region; set AWS_REGION"):
        backup.find("s3://backups")


def test_a_silent_store_is_given_up(store, monkeypatch, pauses) -> None:
    over = threading.Event()
    monkeypatch.setattr(object_store, "SILENCE", "100ms")
    monkeypatch.setattr(store, "refusal", lambda _: over.wait(60) and None)
    with pytest.raises(BackupError, match="no answer"):
        backup.find("s3://backups")
    over.set()


FORKING = """
import os, sys, obstore.store
from dynamokv import UsageError, backup
{}
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.backup import object_store
if os.fork():
    sys.exit(os.wait()[1])
object_store.PROBE_SECONDS = {}
try:
    print(backup.find("s3://backups/forking"))
except UsageError as error:
    print(error)
"""


@pytest.mark.parametrize(
    ("parent", "seconds", "printed"),
    [
        ("pass", 60, "[]"),
        ("backup.find('s3://backups/forking')", 0.1, "fork"),
        ("obstore.put(obstore.store.MemoryStore(), 'a', b'')", 0.1, "fork"),
    ],
)
def test_a_forked_child_works_or_names_the_fork(parent: str, seconds: float, printed: str) -> None:
    """Its first request waited for ever."""
    program = [sys.executable, "-c", FORKING.format(parent, seconds)]
    assert printed in subprocess.check_output(program, text=True, timeout=60)


@pytest.mark.parametrize("method", ["GET", "PUT"])
def test_one_ctrl_c_ends_a_backup_while_the_store_hangs(store, monkeypatch, method: str) -> None:
    asked, over = threading.Event(), threading.Event()

    def refusal(request):
        if request["REQUEST_METHOD"] == method:
            asked.set()
            over.wait(120)

    monkeypatch.setattr(store, "refusal", refusal)
    program = (
        "import dynamokv.backup, signal\n"
        "signal.signal(signal.SIGINT, signal.default_int_handler)\n"
        "with dynamokv.join(partitions=4) as kv:\n"
        "    kv.put('a', 1)\n"
        "    dynamokv.backup.create(kv, 's3://backups/hanging')"
    )
    with subprocess.Popen([sys.executable, "-c", program], stderr=subprocess.DEVNULL) as process:
        try:
            assert asked.wait(60)
            process.send_signal(signal.SIGINT)
            assert process.wait(20) == -signal.SIGINT
        finally:
            process.kill()
            over.set()


def test_the_commands_read_a_backup_without_a_ring(tmp_path: Path, capsys) -> None:
    place = f"s3://backups/{tmp_path.name}"
    with Ring(1, partitions=4) as ring:
        ring[0].atomic("users").put("ada", "Ada")
        backup.create(ring[0], place)
    for command, *words in (["get", "ada"], ["keys", "--atomic"], ["export"]):
        assert main([command, place, *words, "--bucket", "users"]) == 0
    entry = '{"bucket": "users", "key": "ada", "value": "Ada", "atomic": true'
    last = ', "export_position": "last"}'
    assert capsys.readouterr().out.splitlines() == ["Ada", "ada", entry + last]
