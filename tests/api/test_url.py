"""``from_url``: its URLs, and the life of its handles."""

from __future__ import annotations

import random
import re
import subprocess
import sys
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote, urlencode

import pytest

import dynamokv
from dynamokv import ClosedError, ConfigError, from_url
from dynamokv.api import client as clients
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.api.plumbing.sessions.lifecycle import ConnectionState
from dynamokv.config.url import parse
from dynamokv.contrib.wsgi import join_in_background
from tests import waiting
from tests.documents import ROOT

SECRET = dynamokv.new_secret()
CALLERS = 6

# --- URLs -----------------------------------------------------------------------------------------


def test_hosts_name_a_client():
    kv = from_url("dynamokv://a:1,[::1]:2/?cluster=shop&request_timeout=500ms&timeout=2")
    assert isinstance(kv, dynamokv.Client)
    assert isinstance(kv, BlockingStore)
    assert kv.config == dynamokv.ClientConfig(
        nodes=("a:1", "[::1]:2"), cluster="shop", request_timeout=0.5
    )


def test_a_path_names_the_shared_member_of_a_directory(tmp_path):
    kv = from_url(f"dynamokv://{tmp_path}/a%20b?address=127.0.0.1:1&seeds=127.0.0.1:1,127.0.0.1:2")
    assert isinstance(kv, dynamokv.Node)
    assert (kv.config.data_dir, kv.config.shared) == (tmp_path / "a b", True)
    assert kv.config.seeds == ("127.0.0.1:1", "127.0.0.1:2")
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("form", ["dynamokv://{}", "dynamokv:///{}", '"dynamokv://{}?n=1"\n'])
def test_a_path_may_begin_at_the_home_or_working_directory(form, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)
    for typed, meant in {"~/new": "home/new", "./new": "new", "../new": "../new"}.items():
        assert from_url(form.format(typed)).config.data_dir == tmp_path / meant


@pytest.mark.parametrize(("start", "name"), [("/.", "ring"), ("", "ring&n=1")])
def test_a_ring_at_the_literal_path_needs_its_plain_path(start, name, tmp_path):
    """The parameters behind a mistyped separator, such as the seeds, had no effect."""
    dynamokv.join(data_dir=tmp_path / name, partitions=4).close()
    with pytest.raises(ConfigError, match=re.escape(f"{tmp_path / name} holds a ring")):
        from_url(f"dynamokv://{start}{tmp_path}/{name}")
    assert from_url(f"dynamokv://{quote(str(tmp_path / name))}").config.data_dir == tmp_path / name


@pytest.mark.parametrize("name", ["cluster", "zone"])
def test_a_name_that_has_swallowed_a_parameter_is_refused(name):
    """With the seeds in the name of the cluster, each host founded a ring of its own."""
    with pytest.raises(ConfigError, match="%3D"):
        from_url(f"dynamokv:///a?{name}=b?seeds=c")
    assert getattr(from_url(f"dynamokv:///a?{name}=b?seeds%3Dc").config, name) == "b?seeds=c"


def test_keywords_override_the_url_and_the_url_the_environment(monkeypatch):
    monkeypatch.setenv("DYNAMOKV_CLUSTER", "environment")
    assert from_url("dynamokv://a:1").config.cluster == "environment"
    assert from_url("dynamokv://a:1?cluster=url").config.cluster == "url"
    assert from_url("dynamokv://a:1?cluster=url", cluster="word").config.cluster == "word"
    assert from_url("dynamokv://a:1?secret_file=/key", secret=SECRET).config.secret_file is None


@pytest.mark.parametrize(
    ("url", "cause"),
    [
        (None, "must be text"),
        ("", "does not begin with dynamokv://"),
        ("a:1", "does not begin with dynamokv://"),
        ("redis://:hunter2@a:6379/0", "begins with redis://"),
        ("dynamokv://", "neither a host nor a directory"),
        ("dynamokv:///", "neither a host nor a directory"),
        ("dynamokv://a:", "host:port"),
        ("dynamokv://a:1/0", "both a host and a path"),
        ("dynamokv://me:hunter2@a:1", "no user or password"),
        ("dynamokv://a:1#b", "%23"),
        ("dynamokv://a:1/0", "database number.*KEY_PREFIX"),
        ("dynamokv:///localhost:7401", "three slashes"),
        ("dynamokv:///127.0.0.1,127.0.0.2", "three slashes"),
        ("dynamokv://{BASE_DIR}/ring", "placeholder"),
        ("dynamokv:///srv/{{ app }}/ring", "placeholder"),
        ("dynamokv:///srv/ring\\?n=3", "backslash"),
        ("dynamokv:///srv/ring,", "comma"),
        ("dynamokv:///srv/ring/seeds=a,b", "parameter in its directory"),
        ("CACHE_URL=dynamokv:///srv/ring", "name of a variable"),
        ("dynamokv://a:1?cluster", "name=value"),
        ("dynamokv://a:1?cluster=%ff", "UTF-8"),
        ("dynamokv://a:1?cluster=a&cluster=b", "cluster twice"),
        ("dynamokv://a:1?clustre=a", "did you mean cluster"),
        ("dynamokv://a:1?timeot=1", "did you mean timeout"),
        ("dynamokv://a:1?data_dir=/a", "option of a client: data_dir"),
        ("dynamokv://a:1?timeout=soon", "timeout must be"),
        ("dynamokv://a:1?timeout=0", "timeout must be"),
        ("dynamokv://a:1?timeout=nan", "timeout must be"),
        ("dynamokv://a:1?secret=hunter2", "keygen"),
        ("dynamokv://a:1&secret=hunter2", "outside of the parameter"),
        ("dynamokv:///a&n=1", "'&' between"),
        ("dynamokv:///a;n=1", "'&' between"),
        ("dynamokv:///a?n=1?zone=b", "'&' between"),
        ("dynamokv://a:1&cluster=b", "'&' between"),
        ("'dynamokv:///a", "quotes"),
        ("dynamokv:///a'", "quotes"),
        ("dynamokv://$PWD/ring", "variable"),
        ("dynamokv://~no-such-user/ring", "home"),
        ("dynamokv:///a?durability=some", "durability must be"),
    ],
)
def test_a_bad_url_is_refused_with_its_cause(url, cause):
    with pytest.raises(ConfigError, match=cause) as caught:
        from_url(url)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("seed", range(3))
def test_what_the_standard_library_encodes_is_parsed_back(seed):
    rng = random.Random(seed)

    def text():
        return "".join(rng.choices("ab /?#&=+%@:,;[]é☃\n", k=rng.randint(1, 8)))

    for _ in range(200):
        settings = {text(): text() for _ in range(rng.randrange(4))}
        path, query = f"/a{text()}", urlencode(settings)
        assert parse(f"dynamokv://{quote(path)}?{query}") == (True, {"data_dir": path, **settings})
        hosts = ",".join(rng.choices(["a:1", "10.0.0.1:7401", "[::1]:2"], k=rng.randint(1, 3)))
        assert parse(f"dynamokv://{hosts}?{query}") == (False, {"nodes": hosts, **settings})


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(3))
def test_a_mistyped_url_is_taken_or_refused_and_never_shows_its_secret(seed):
    rng, refused = random.Random(seed), 0
    for _ in range(300):
        head = list(rng.choice(["dynamokv://a:1,[::1]:2", "dynamokv:///a"]) + "?cluster=c&secret=")
        for _ in range(rng.randrange(3)):
            head[rng.randrange(len(head))] = rng.choice(["", *"/?#&=+%@:,;[] \0\ud800"])
        try:
            kv = from_url("".join(head) + SECRET)
            shown = f"{kv!r} {kv.config!r}"
        except ConfigError as error:
            shown, refused = "".join(traceback.format_exception(error)), refused + 1
        assert SECRET[-20:] not in shown
    assert 0 < refused < 300


# --- handles --------------------------------------------------------------------------------------


class Attempts:
    """Counts the attempts to connect. Each waits for ``go_on``, and raises the next error."""

    def __init__(self, connect):
        self.count = 0
        self.errors = []
        self.go_on = threading.Event()
        self.go_on.set()
        self._connect = connect

    async def __call__(self, *arguments):
        self.count += 1
        await waiting.until_async(self.go_on.is_set, "the test lets it go on")
        if self.errors:
            raise self.errors.pop(0)
        return await self._connect(*arguments)


@pytest.fixture
def attempts(monkeypatch):
    found = Attempts(clients.open_client)
    monkeypatch.setattr(clients, "open_client", found)
    return found


@pytest.fixture
def url(node):
    return f"dynamokv://{node.address}"


def test_only_a_call_opens_the_handle(url, attempts, key):
    with from_url(url) as kv:
        bucket, atomic, lock = kv.bucket("b"), kv.atomic("a"), kv.lock(key)
        assert (lock.held, attempts.count) == (False, 0)
        assert atomic.update(key, lambda count: count + 1, default=0)
        with lock:
            bucket[key] = atomic.get(key)
        assert dict(bucket.items(key)) == {key: 1}
        assert kv.status()["healthy"]
        assert kv.metrics()
        assert kv.plan()["moving"] == 0
    assert attempts.count == 1


def test_equal_settings_share_a_connection_that_the_last_handle_closes(url, attempts, key):
    first, second = from_url(url).start(), from_url(url + "/", cluster="dynamokv").start()
    thread, bucket = first._thread, first.bucket("b")
    first.close()
    first.close()
    for closed in (first, bucket):
        with pytest.raises(ClosedError):
            closed.get(key)
    second.put(key, 1)
    assert attempts.count == 1
    second.close()
    assert not thread.alive
    with from_url(url) as third, from_url(url, request_timeout=9) as other:
        assert third.get(key) == other.get(key) == 1
    assert attempts.count == 3


def test_concurrent_callers_share_an_error_and_the_next_call_tries_again(
    url, attempts, monkeypatch
):
    waiters, wait = [], ConnectionState.wait
    monkeypatch.setattr(ConnectionState, "wait", lambda *its: waiters.append(0) or wait(*its))
    lost = dynamokv.JoinTimeout("no member answered")
    attempts.errors.append(lost)
    attempts.go_on.clear()
    with from_url(url) as kv, ThreadPoolExecutor(CALLERS) as pool:
        calls = [pool.submit(kv.get, "k") for _ in range(CALLERS)]
        waiting.until(lambda: len(waiters) == CALLERS, "all wait")
        attempts.go_on.set()
        assert [call.exception() for call in calls] == [lost] * CALLERS
        assert attempts.count == 1
        assert kv.get("k") is None


def test_an_interrupted_opening_is_left_to_the_next_caller(url, monkeypatch):
    with from_url(url) as kv:
        with monkeypatch.context() as patch:
            patch.setattr(RingConnection, "begin", lambda *_: sys.exit())
            with pytest.raises(SystemExit):
                kv.start()
        assert kv.get("k") is None


def test_close_ends_an_opening(url, attempts):
    attempts.go_on.clear()
    with ThreadPoolExecutor(1) as pool:
        with from_url(url) as kv:
            call = pool.submit(kv.get, "k")
            waiting.until(lambda: attempts.count, "an attempt")
        assert isinstance(call.exception(waiting.SECONDS), ClosedError)


FORKING = """
import os, sys, dynamokv

member = dynamokv.from_url(f"dynamokv://{sys.argv[1]}?durability=os")
for kv in (member, dynamokv.from_url(f"dynamokv://{member.address}")):
    counters, bucket, lock = kv.atomic("counters"), kv.bucket("b"), kv.lock("l")
    for _ in range(2):
        pid = os.fork()
        with lock:
            bucket["last"] = counters.incr("number")
        if pid == 0:
            kv.close()
            sys.exit(0)
        assert os.waitpid(pid, 0)[1] == 0
print(bucket["last"])
"""


@pytest.mark.slow
def test_buckets_and_locks_work_in_forked_children(tmp_path):
    quiet = ("-W", "ignore::DeprecationWarning")  # of forks beside a thread
    command = [sys.executable, *quiet, "-c", FORKING, str(tmp_path)]
    ended = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=50, check=False
    )
    assert (ended.stdout, ended.stderr) == ("8\n", "")


AFTER_THE_MAIN_THREAD = """
import sys, threading, dynamokv, concurrent.futures.thread
kv = dynamokv.from_url(sys.argv[1])
def work():
    threading.main_thread().join()
    print(kv.atomic().incr("n"))
threading.Thread(target=work).start()
"""


@pytest.mark.slow
def test_a_shared_member_opens_after_the_main_thread_has_ended(tmp_path):
    ended = subprocess.run(
        [sys.executable, "-c", AFTER_THE_MAIN_THREAD, f"dynamokv://{tmp_path}"],
        cwd=ROOT, capture_output=True, text=True, timeout=waiting.SECONDS, check=False,
    )  # fmt: skip
    assert (ended.stdout, ended.stderr) == ("1\n", "")


def test_join_and_the_web_adapters_take_the_url_of_a_member(tmp_path) -> None:
    url = f"dynamokv://{tmp_path}?seeds=10.0.0.1,10.0.0.2&secret_file=/secret&zone=a&timeout=2"
    member = dynamokv.AsyncNode(url, zone="b")
    assert member.config == dynamokv.from_url(url, zone="b").config
    assert member.config.seeds == ("10.0.0.1:7401", "10.0.0.2:7401")
    with pytest.raises(dynamokv.ConfigError, match="names a client"):
        dynamokv.join("dynamokv://10.0.0.1")
    with pytest.raises(dynamokv.JoinTimeout, match=r"within 0\.05 s"):
        dynamokv.join(f"dynamokv://{tmp_path}?shared=attach&timeout=50ms")
    with join_in_background(f"dynamokv://{tmp_path}", startup_wait=None) as kv:
        assert (kv.config.shared, kv.config.data_dir) == (True, tmp_path)
