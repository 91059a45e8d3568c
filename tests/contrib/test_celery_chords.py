"""Chords under crashes, outages, expiry and upgrades: what Redis's backend has no twin of."""

import json
import runpy
import shutil
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from celery import group, states
from celery.app.task import Context
from celery.exceptions import ChordError, SoftTimeLimitExceeded

import dynamokv
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.large.bucket import LargeBucket
from tests import waiting
from tests.contrib.celery_shop import RETRIES, fail_first
from tests.documents import ROOT
from tests.support.libraries import since

GOLDEN = json.loads((ROOT / "tests" / "golden" / "celery-chord.json").read_text("utf-8"))

CALLS = (
    *("get", "read", "put", "add", "incr", "expire", "delete"),
    *("batch_get", "batch_delete"),
)


@pytest.fixture
def shop(shop_of, url):
    return shop_of(url)


def keys_of(node, result):
    return [key for key in node.atomic("celery") if result.parent.id in key]


def request_of(message):
    return Context({**message.headers, **message._decode()[2]})


@pytest.mark.sampled
@pytest.mark.parametrize("expires", [None, 600])
@pytest.mark.parametrize("last", ["echo", "fail"])
def test_a_finished_chord_leaves_no_keys(shop_of, url, node, expires, last):
    shop = shop_of(url, result_expires=expires)
    result, parts = shop.chord(shop.grow.s(1), getattr(shop, last).s(2))
    shop.finish(*parts)
    shop.finish(parts[1])
    assert (len(shop.bodies + shop.errors), keys_of(node, result)) == (1, [])


def test_all_keys_of_an_abandoned_chord_expire(shop, node):
    result, (first, _) = shop.chord(shop.grow.s(1), shop.echo.s(2))
    shop.finish(first)
    lives = [node.atomic("celery").read(key).ttl for key in keys_of(node, result)]
    assert len(lives) == 9
    assert all(lives)


def test_a_chord_that_has_expired_fails_once(shop, node):
    result, parts = shop.chord(shop.echo.s(1), shop.echo.s(2))
    node.atomic("celery").batch_delete(it for it in keys_of(node, result) if ".sent" not in it)
    shop.finish(*parts)
    assert [type(error) for error in shop.errors] == [ChordError]
    assert "Raise result_expires" in str(result.result)


def test_slots_are_renewed_only_now_and_then(shop_of, url, node):
    shop, bucket = shop_of(url, result_expires=1000), node.atomic("celery")
    result, parts = shop.chord(*(shop.echo.s(number) for number in range(4)))
    counter = f"chord-unlock-{result.parent.id}"
    shop.run(parts[0])
    bucket.expire(f"{counter}.slot.1", 1500)
    shop.run(parts[1])
    assert bucket.read(f"{counter}.slot.1").ttl <= 1500
    bucket.delete(f"{counter}.renewed")
    shop.run(parts[2])
    assert bucket.read(f"{counter}.slot.1").ttl > 1500


@since("celery", "5.7")
def test_a_chord_outlasts_the_results_of_its_parts(shop_of, url, node):
    shop = shop_of(url, result_expires=1000, result_chord_expires=9000)
    _, (first, second) = shop.chord(shop.echo.s(1), shop.echo.s(2))
    key = f"celery-task-meta-{first.headers['id']}"
    shop.run(first)
    assert node.atomic("celery").read(key).ttl == pytest.approx(1000, abs=100)
    node.atomic("celery").delete(key)
    shop.finish(second)
    assert shop.bodies == [[1, 2]]


@pytest.mark.sampled
@pytest.mark.parametrize(("last", "bodies"), [("echo", [[[1, 2], 3]]), ("fail", [])])
def test_a_nested_group_may_set_too_small_a_size(shop, last, bodies):
    """As it does in Celery 5.5."""
    nested = shop.echo.s(1) | group(shop.echo.s(), shop.echo.si(2))
    result, parts = shop.chord(nested, getattr(shop, last).s(3))
    shop.run(*parts)
    shop.app.backend.set_chord_size(result.parent.id, 2)
    shop.finish()
    assert (shop.bodies, len(shop.errors)) == (bodies, 1 - len(bodies))


@pytest.mark.slow
def test_an_ignored_result_that_is_too_large_fails_the_chord(shop):
    shop.finish(*shop.chord(shop.quiet.s("x", 33 << 20), shop.echo.s(2))[1])
    assert ["cannot be stored" in str(error) for error in shop.errors] == [True]


def test_results_that_cannot_be_decoded_fail_the_chord(shop_of, url):
    shop = shop_of(url, result_serializer="pickle")
    shop.finish(*shop.chord(shop.quiet.s(1), shop.quiet.s(2))[1])
    assert [str(error)[:29] for error in shop.errors] == ["Join error: ContentDisallowed"]


def test_an_error_callback_may_send_the_chord_again(shop, monkeypatch):
    frozen = group(shop.fail.s(1), shop.echo.s(2)) | shop.body.s()
    frozen.freeze()
    frozen.delay()
    monkeypatch.setattr(shop.app.backend, "chord_error_from_stack", lambda *_: frozen.delay())
    shop.run(*shop.take())
    monkeypatch.undo()
    monkeypatch.setattr(shop.fail, "run", lambda value: value)
    shop.finish()
    assert shop.bodies == [[1, 2]]


# --- faults ---------------------------------------------------------------------------------------


class Killed(BaseException):
    pass


def kill_at(patch, step):
    """Let the call of atomic buckets with this number end its worker."""
    steps = count()

    def guarded(real):
        def call(*arguments, **options):
            if next(steps) == step:
                raise Killed
            return real(*arguments, **options)

        return call

    for name in CALLS:
        patch.setattr(LargeBucket, name, guarded(getattr(LargeBucket, name)))


@pytest.mark.slow
@pytest.mark.parametrize(
    "order", [(0, 0, 1), (0, 1, 0), (1, 0, 0)], ids=["first", "overtaken", "last"]
)
def test_a_part_whose_worker_dies_at_any_step_is_completed_by_its_next_delivery(shop, order):
    for step in count():
        shop.bodies.clear()
        _, parts = shop.chord(shop.quiet.s("a"), shop.quiet.s("b"))
        killed = False
        for place, index in enumerate(order):
            with pytest.MonkeyPatch.context() as patch:
                if place == order.index(0):
                    kill_at(patch, step)
                try:
                    shop.run(parts[index])
                except Killed:
                    killed = True
                    sent = shop.take()
        shop.finish()
        if not killed:
            break
        # A worker that dies just after it has sent the body cannot tell the next one.
        assert shop.bodies in ([[["a", "b"]], []] if sent else [[["a", "b"]]]), step
    assert step >= 6
    assert not shop.errors


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["a part fails", "it expires", "it is sent again"])
def test_the_body_of_a_failed_chord_fails_wherever_its_worker_dies(shop, node, monkeypatch, cause):
    """The chord's keys were deleted first, so the body stayed pending."""

    def send_again(request, error, traceback):
        shop.errors.append(error)
        shop.app.backend.apply_chord((result.parent.id, result.parent.results), None)

    if cause == "it is sent again":
        monkeypatch.setattr(shop.on_error, "run", send_again)
    for step in count():
        shop.errors.clear()
        result, (first, last) = shop.chord(shop.fail.s(1), shop.quiet.s(2))
        shop.run(first)
        if cause == "it expires":
            lost = [key for key in keys_of(node, result) if ".sent" not in key]
            node.atomic("celery").batch_delete(lost)
        with pytest.MonkeyPatch.context() as patch, suppress(Killed):
            kill_at(patch, step)
            shop.run(last)
            break
        shop.run(last)
        assert (result.state, bool(shop.errors)) == (states.FAILURE, True), step
    assert (step >= 6, result.state, len(shop.errors)) == (True, states.FAILURE, 1)


@pytest.mark.sampled
@pytest.mark.parametrize("method", CALLS[:1] + CALLS[2:])
def test_lost_answers_change_nothing(shop_of, url, node, monkeypatch, method):
    shop = shop_of(url, **RETRIES)
    errors = fail_first(monkeypatch, method, 3, dynamokv.Indeterminate(2, 1), applied=True)
    result, parts = shop.chord(shop.echo.s(1), shop.echo.s(2))
    shop.finish(*parts)
    assert (errors, shop.bodies, keys_of(node, result)) == ([], [[1, 2]], [])


def test_a_part_that_ends_during_an_outage_is_counted_by_default(shop_of, url, monkeypatch):
    """Its chord never finished."""
    shop = shop_of(url)
    _, parts = shop.chord(shop.echo.s(1), shop.echo.s(2))
    errors = fail_first(monkeypatch, "incr", 2, dynamokv.Unavailable(2, 1))
    shop.finish(*parts)
    assert (errors, shop.bodies) == ([], [[1, 2]])


def lose_first_answer(monkeypatch, owner, method):
    """The first call applies and raises. Its key has forgotten the request by the retry."""
    real, errors = getattr(owner, method), [dynamokv.Indeterminate(2, 1)]

    def call(*arguments, request=None, **options):
        result = real(*arguments, **options)
        if errors:
            raise errors.pop()
        return result

    monkeypatch.setattr(owner, method, call)
    return errors


def test_a_late_retry_sets_the_size_once(shop_of, url, node, monkeypatch):
    """After an outage of a minute, the size was added twice, and the chord never finished."""
    shop = shop_of(url, **RETRIES)
    errors = lose_first_answer(monkeypatch, LargeBucket, "incr")
    result, parts = shop.chord(shop.echo.s(1), shop.echo.s(2))
    shop.finish(*parts)
    assert (errors, shop.bodies, keys_of(node, result)) == ([], [[1, 2]], [])


def test_a_late_retry_adds_a_part_once(shop_of, url, node, monkeypatch):
    shop = shop_of(url)
    result, parts = shop.chord(shop.grow.s(1), shop.echo.s(2))
    errors = lose_first_answer(monkeypatch, Internals, "transact")
    shop.finish(*parts)
    assert (errors, len(shop.bodies), keys_of(node, result)) == ([], 1, [])


def test_parts_are_added_by_many_threads_at_once(shop_of, url, node):
    backend = shop_of(url).app.backend
    with ThreadPoolExecutor(16) as pool:
        [*pool.map(lambda _: backend.add_to_chord("many", None), range(48))]
    assert node.atomic("celery")["chord-unlock-many.added"] == 48


def test_an_outage_after_the_body_was_sent_does_not_send_it_again(shop_of, url, monkeypatch):
    shop = shop_of(url, result_backend_max_retries=0)
    _, parts = shop.chord(shop.echo.s(1), shop.echo.s(2))
    errors = fail_first(monkeypatch, "delete", 1, dynamokv.Unavailable(2, 1))
    shop.finish(*parts)
    assert (errors, shop.bodies, shop.errors) == ([], [[1, 2]], [])


def test_an_outage_ends_the_wait_for_the_lock(shop, monkeypatch):
    monkeypatch.setattr(dynamokv.Lock, "acquire", lambda *_, **__: False)
    monkeypatch.setattr(dynamokv.Lock, "locked", Mock(side_effect=dynamokv.Unavailable(2, 1)))
    with pytest.raises(dynamokv.Unavailable):
        shop.chord(shop.echo.s(1), shop.echo.s(2))


def test_a_worker_that_has_lost_the_lock_looks_again(shop, caplog):
    result, parts = shop.chord(shop.echo.s(1), shop.echo.s(2))
    with pytest.MonkeyPatch.context() as patch:
        lose_locks(patch)
        shop.finish(*parts)
    assert (shop.bodies, shop.errors) == ([[1, 2]], [])
    assert [it.state for it in result.parent.results] == [states.SUCCESS] * 2
    assert "was lost, and is taken again" in caplog.text


def lose_locks(monkeypatch):
    """Each lock counts as lost, until the block of one of them has ended."""
    leave = dynamokv.Lock.__exit__

    def leave_lost(lock, *error):
        monkeypatch.undo()
        leave(lock, *error)
        raise dynamokv.LockLost("the lock was lost")

    monkeypatch.setattr(dynamokv.Lock, "held", False)
    monkeypatch.setattr(dynamokv.Lock, "__exit__", leave_lost)


def test_an_error_callback_that_outlasts_the_lock_runs_once(shop, monkeypatch):
    def slow_callback(request, error, traceback):
        shop.errors.append(error)
        lose_locks(patch)

    monkeypatch.setattr(shop.on_error, "run", slow_callback)
    result, parts = shop.chord(shop.fail.s(1), shop.quiet.s(2))
    with pytest.MonkeyPatch.context() as patch:
        shop.finish(*parts)
    assert (result.state, len(shop.errors)) == (states.FAILURE, 1)


@pytest.mark.slow
def test_parts_and_their_duplicates_end_at_the_same_time(shop):
    backend, together = shop.app.backend, threading.Barrier(6)

    def end(request):
        together.wait(waiting.SECONDS)
        backend.on_chord_part_return(request, states.SUCCESS, request.group_index)

    with ThreadPoolExecutor(6) as pool:
        for _ in range(10):
            _, parts = shop.chord(*(shop.echo.s(number) for number in range(3)))
            list(pool.map(end, map(request_of, parts * 2)))
            shop.finish()
    assert (shop.bodies, shop.errors) == ([[0, 1, 2]] * 10, [])


@pytest.mark.sampled
@pytest.mark.parametrize("where", ["encoder", "decoder", "publish"])
def test_a_time_limit_arrives_as_itself_and_does_not_fail_the_chord(shop, monkeypatch, where):
    def on_signal(*_):
        raise SoftTimeLimitExceeded

    _, (first, second) = shop.chord(shop.echo.s(1), shop.echo.s(2))
    shop.run(first)
    owner, name = {
        "encoder": (json.JSONEncoder, "encode"),
        "decoder": (json.JSONDecoder, "decode"),
        "publish": (shop.body, "apply_async"),
    }[where]
    request, before = request_of(second), signal.signal(signal.SIGUSR1, on_signal)
    try:
        monkeypatch.setattr(owner, name, lambda *_, **__: signal.raise_signal(signal.SIGUSR1))
        with pytest.raises(SoftTimeLimitExceeded):
            shop.app.backend.on_chord_part_return(request, states.SUCCESS, 2)
    finally:
        monkeypatch.undo()
        signal.signal(signal.SIGUSR1, before)
    shop.finish(second)
    assert (shop.bodies, shop.errors) == ([[1, 2]], [])


# --- upgrades -------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", GOLDEN)
def test_a_chord_that_a_release_has_stored_goes_on(shop_of, url, node, version):
    """The task a has ended, and b has not."""
    node.atomic("celery").batch_put(GOLDEN[version]).raise_for_errors()
    shop = shop_of(url, result_backend_transport_options={"global_keyprefix": version})
    body = shop.body.s().set(task_id="body")
    for index, name in enumerate("ab"):  # a is delivered again
        request = Context(id=name, group="header", group_index=index, chord=body)
        shop.app.backend.mark_as_done(name, name.upper(), request)
    shop.finish()
    assert shop.bodies == [["A", "B"]]


def test_this_release_stores_the_golden_keys(shop_of, url, node):
    shop = shop_of(url, result_backend_transport_options={"global_keyprefix": "now"})
    backend = shop.app.backend
    backend.apply_chord(("header", [shop.app.AsyncResult(name) for name in "ab"]), None)
    backend.set_chord_size("header", 2)
    request = Context(id="a", group="header", group_index=0, chord=shop.body.s())
    backend.on_chord_part_return(request, states.SUCCESS, "A")
    found = {f"v2{key[3:]}": value for key, value in node.atomic("celery").items("now_")}
    version = node.atomic("celery").read("now_celery-taskset-meta-header").version
    assert found == GOLDEN["v2"] | {"v2_chord-unlock-header.sent": version}


@pytest.fixture(scope="module")
def old_scheme(tmp_path_factory):
    """What a URL begins with for the backend of version 1, which comes from the history."""
    command = ["git", "-C", ROOT, "show", "f58fdc5:dynamokv/contrib/celery.py"]
    found = shutil.which("git") and subprocess.run(command, capture_output=True, check=False)
    if not found or found.returncode:
        pytest.skip("the commit f58fdc5 is not in this checkout's history")
    path = tmp_path_factory.mktemp("release") / "old_backend.py"
    path.write_bytes(found.stdout)
    module = SimpleNamespace(**runpy.run_path(str(path)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, "old_backend", module)
        patch.setattr(dynamokv.AtomicBucket, "touch", dynamokv.AtomicBucket.expire, raising=False)
        yield "old_backend:DynamoKVBackend+"
    module.worker_ready.disconnect(module._start_member)


@pytest.fixture
def releases(shop_of, url, old_scheme):
    old = shop_of(old_scheme + url)
    return {"old": old, "new": shop_of(url, old.queue)}


@pytest.mark.parametrize("nested", [False, True])
@pytest.mark.parametrize(
    "names", [["old"] * it + ["new"] * (4 - it) for it in (1, 2, 3)], ids="-".join
)
@since("celery", "5.5")
@pytest.mark.slow
def test_a_chord_that_began_in_version_1_is_finished(releases, names, nested):
    sender, *workers = (releases[name] for name in names)
    sender.app.set_current()
    echo = sender.echo
    header = [echo.s(1) | group(echo.s(), echo.si(2))] if nested else [echo.s(1), echo.s(2)]
    _, parts = sender.chord(*header, echo.s(3))
    if nested:
        sender.run(parts.pop(0))
        parts += sender.take()
    for worker, part in zip(workers, parts, strict=True):
        assert not sender.take()
        worker.app.set_current()
        worker.run(part)
    releases["new"].finish(*parts)
    assert releases["new"].bodies == [[[1, 2], 3] if nested else [1, 2, 3]]
    assert not releases["new"].errors + releases["old"].errors
