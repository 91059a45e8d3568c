"""The result backend for Celery, without a worker."""

import pickle
import threading
from collections import Counter
from datetime import timedelta

import celery
import pytest
from celery import states
from celery.exceptions import BackendStoreError
from celery.schedules import crontab
from kombu.exceptions import EncodeError

import dynamokv
from dynamokv.contrib.celery import DynamoKVBackend
from tests import waiting
from tests.contrib.celery_shop import RETRIES, fail_first
from tests.documents import ROOT, python_blocks
from tests.support.libraries import since


@pytest.fixture
def backend_of(node):
    """Makes backends as Celery does, from an application's settings."""
    made = []

    def make(url=f"dynamokv://{node.address}", **settings):
        app = celery.Celery(broker="memory://", backend=url, set_as_current=False)
        app.conf.update(settings)
        made.append(app.backend)
        return app.backend

    yield make
    for backend in made:
        backend.store.close()


@pytest.mark.parametrize(
    "form",
    [
        "dynamokv://{0},{0}",
        "dynamokv://{0};{0}/",
        "dynamokv+dynamokv://{0}",
        "dynamokv://{0}?timeout=1e%2B1&request_timeout=+9",
    ],
)
def test_celery_finds_the_backend_by_its_url(backend_of, node, form):
    backend = backend_of(form.format(node.address))
    assert isinstance(backend, DynamoKVBackend)
    backend.mark_as_done(form, [1])
    assert backend_of().get_result(form) == [1]


@pytest.mark.parametrize("url", ["dynamokv", "dynamokv://", "dynamokv+tcp://kv:1"])
def test_a_url_without_a_ring_is_refused(backend_of, url):
    with pytest.raises(dynamokv.ConfigError, match="write dynamokv://host:port"):
        backend_of(url)


def test_a_secret_is_not_shown(backend_of, node):
    secret, url = dynamokv.new_secret(), f"dynamokv://{node.address},{node.address}"
    backend = backend_of(f"{url}?secret={secret}")
    assert backend.as_uri() == url
    assert secret in backend.as_uri(include_password=True)
    with pytest.raises(dynamokv.ConfigError) as refused:
        backend_of(f"{url};secret={secret}")
    assert secret not in str(refused.value)


@pytest.mark.slow
def test_transport_options_carry_a_secret_that_reports_hide(backend_of):
    secret = dynamokv.new_secret()
    options = {"dynamokv": {"secret": secret}, "global_keyprefix": "shop", "retry_policy": {}}
    with dynamokv.join("127.0.0.1:0", secret=secret, engine="memory") as kv:
        backend = backend_of(f"dynamokv://{kv.address}", result_backend_transport_options=options)
        backend.mark_as_done("t", 1)
        assert list(kv.atomic("celery")) == ["shop_celery-task-meta-t"]
    assert secret not in backend.app.bugreport()


def test_a_pickled_backend_reads_the_same_ring(backend_of):
    backend = backend_of(result_expires=77)
    backend.mark_as_done("pickled", 5)
    copy = pickle.loads(pickle.dumps(backend))  # noqa: S301
    with copy.store:
        assert (copy.get_result("pickled"), copy.expires) == (5, 77)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("expires", "seconds"), [(timedelta(hours=1), 3600), (500.5, 500.5), (0, None), (None, None)]
)
def test_results_groups_and_counters_expire(backend_of, node, expires, seconds):
    backend, name = backend_of(result_expires=expires), f"expires {expires}"
    backend.mark_as_done(name, 1)
    backend.apply_chord((name, []), None)
    backend.save_group(name, backend.app.GroupResult(name, []))
    for key_for in (backend.get_key_for_task, backend.get_key_for_group, backend.get_key_for_chord):
        entry = node.atomic("celery").read(key_for(name))
        assert entry.exists
        assert entry.ttl == pytest.approx(seconds, abs=100)


def test_failures_have_their_own_expiry(backend_of, node):
    backend_of(result_failure_expires=9000).mark_as_failure("failed", KeyError("k"))
    assert node.atomic("celery").read("celery-task-meta-failed").ttl == pytest.approx(9000, abs=100)


def test_a_group_is_restored_joined_and_forgotten(backend_of):
    backend = backend_of(result_cache_max=-1)
    app = backend.app
    app.GroupResult("group", [app.AsyncResult(name) for name in "xyz"]).save()
    for name in "zyx":
        backend.mark_as_done(name, name.upper())
    group = app.GroupResult.restore("group", app=app)
    assert group.get(timeout=waiting.SECONDS) == ["X", "Y", "Z"]
    group.forget()
    group.delete()
    assert [backend.get_state(name) for name in "xyz"] == [states.PENDING] * 3
    assert backend.restore_group("group") is None


@since("celery", "5.7")
def test_compression_lets_a_large_result_fit(backend_of):
    backend_of(result_compression="gzip").mark_as_done("packed", "x" * (1 << 21))
    assert len(backend_of().get_result("packed")) == 1 << 21


@pytest.mark.slow
def test_a_failure_that_is_too_large_is_stored_without_its_details(backend_of):
    backend, text = backend_of(), "x" * (17 << 20)
    backend.mark_as_failure("large", ValueError(text), traceback=text)
    with pytest.raises(EncodeError, match="FAILURE result of task large cannot be stored"):
        backend.app.AsyncResult("large").get(timeout=waiting.SECONDS)


@pytest.mark.sampled
@pytest.mark.parametrize("method", ["get", "put", "batch_get", "delete", "expire"])
def test_every_call_is_retried_if_the_settings_say_so(backend_of, monkeypatch, method):
    def calls(backend):
        backend.mark_as_done(method, 1)
        assert backend.mget([backend.get_key_for_task(method)]) != [None]
        backend.add_to_chord(method, None)
        backend.expire(method, 5)
        backend.delete(backend.get_key_for_task(method))

    errors = fail_first(monkeypatch, method, 6, dynamokv.Unavailable(2, 1))
    with pytest.raises((dynamokv.Unavailable, BackendStoreError)):
        calls(backend_of(result_backend_max_retries=0))
    assert len(errors) == 5
    with pytest.raises((dynamokv.Unavailable, BackendStoreError)):
        calls(backend_of(**RETRIES, result_backend_max_retries=2))
    assert len(errors) == 2
    calls(backend_of(**RETRIES))
    assert not errors


@pytest.mark.parametrize("method", ["get", "put"])
@pytest.mark.parametrize("state", ["SUCCESS", "FAILURE"])
def test_a_result_outlasts_an_outage_by_default(backend_of, monkeypatch, method, state):
    """A task that ended during an outage stayed pending."""
    backend, task = backend_of(), f"{method} {state}"
    errors = fail_first(monkeypatch, method, 2, dynamokv.Unavailable(2, 1))
    backend.store_result(task, KeyError() if state == "FAILURE" else 1, state)
    assert (errors, backend.get_state(task)) == ([], state)
    fail_first(monkeypatch, "get", 1, dynamokv.Unavailable(2, 1))
    with pytest.raises(dynamokv.Unavailable):  # a web request does not hang
        backend.get_state("another")


def test_a_wrong_call_is_not_retried(backend_of):
    with pytest.raises(dynamokv.KeyTooLarge):
        backend_of(**RETRIES).mark_as_done("t" * 2000, 1)


def test_a_waiter_is_woken_by_the_result_and_does_not_spin(backend_of):
    backend, rounds, found = backend_of(), Counter(), []

    def wait():
        meta = backend.wait_for("woken", interval=3600, on_interval=lambda: rounds.update("n"))
        found.append(meta["result"])

    thread = threading.Thread(target=wait, daemon=True)
    thread.start()
    waiting.until(lambda: rounds["n"] == 2, "the waiter has seen that the task is pending")
    backend.mark_as_started("woken")
    waiting.until(lambda: rounds["n"] == 3, "the waiter has seen the start")
    backend.mark_as_done("woken", 7)
    thread.join(waiting.SECONDS)
    assert (found, rounds["n"]) == ([7], 4)


@pytest.mark.parametrize("watches", [True, False])
@pytest.mark.parametrize("timeout", [0, 0.05])
def test_a_wait_ends_with_celerys_timeout(backend_of, monkeypatch, watches, timeout):
    if not watches:
        fail_first(monkeypatch, "wait", 1000, dynamokv.Unavailable(2, 1))
    with pytest.raises(celery.exceptions.TimeoutError):
        backend_of().wait_for("never", timeout=timeout, interval=3600)


# --- the recipe for one beat ----------------------------------------------------------------------


@pytest.fixture
def beats(backend_of):
    """Two schedulers of the page's recipe, and a list of those that have sent their one task."""
    *_, recipe = python_blocks((ROOT / "docs" / "libraries" / "celery.md").read_text("utf-8"))
    names, sent = {}, []
    exec(recipe.code, names)  # noqa: S102
    app = backend_of(beat_schedule={"daily": {"task": "daily", "schedule": 86400}}).app

    class Noting(names["OneBeat"]):
        def apply_entry(self, entry, producer):
            sent.append(self)

    leader = Noting(app)
    waiting.until(lambda: leader.election.held, "the first beat leads")
    other = Noting(app)
    leader.last_runs.put("daily", app.now() - timedelta(days=2))
    yield leader, other, sent
    other.close()
    leader.close()


def test_only_the_leader_sends_and_it_outlasts_an_outage(beats, monkeypatch):
    leader, other, sent = beats
    fail_first(monkeypatch, "read", 1, dynamokv.Unavailable(2, 1), owner=dynamokv.AtomicBucket)
    assert (other.tick(), leader.tick(), sent) == (1, 1, [])
    leader.tick()
    leader.close()
    waiting.until(lambda: other.election.held, "the other beat takes over")
    other.tick()
    assert sent == [leader]


def test_a_leader_that_paused_after_its_read_repeats_no_run(beats, monkeypatch):
    leader, other, sent = beats
    stale = leader.last_runs.read("daily")
    other.send_if_due(other.schedule["daily"])
    monkeypatch.setattr(dynamokv.AtomicBucket, "read", lambda *_, **__: stale)
    leader.tick()
    assert sent == [other]


def test_a_read_that_ends_in_the_next_minute_repeats_no_run(beats, monkeypatch):
    """The time before the read was stored, so the run of the new minute was due again."""
    leader, _, sent = beats
    entry, read = leader.schedule["daily"], dynamokv.AtomicBucket.read
    times = [leader.app.now().replace(second=59)]
    entry.schedule = crontab(nowfun=lambda: times[-1], app=leader.app)

    def slow_read(*arguments, **options):
        times.append(times[-1] + timedelta(seconds=2))
        return read(*arguments, **options)

    monkeypatch.setattr(dynamokv.AtomicBucket, "read", slow_read)
    leader.send_if_due(entry)
    leader.send_if_due(entry)
    assert sent == [leader]
