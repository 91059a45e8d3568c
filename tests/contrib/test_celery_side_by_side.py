"""Each case runs against Celery's backend for Redis and against ours, with the same assertions."""

import shutil
from itertools import permutations

import celery
import pytest
from celery import chord, group, states
from celery.app.task import Context
from celery.exceptions import ChordError, TaskRevokedError

from benchmarks.harness import servers
from tests import waiting

SECONDS = waiting.SECONDS


@pytest.fixture(scope="module")
def redis_url(tmp_path_factory):
    if not shutil.which("redis-server"):
        pytest.skip("redis-server is not installed")
    if celery.VERSION < (5, 7):
        pytest.skip("with Redis, Celery counts a part once only from 5.7 on")
    with servers.redis(tmp_path_factory.mktemp("redis")) as port:
        yield f"redis://{servers.HOST}:{port}"


@pytest.fixture(params=["dynamokv", pytest.param("redis", marks=pytest.mark.slow)])
def url(request):
    if request.param == "redis":
        return request.getfixturevalue("redis_url")
    return f"dynamokv://{request.getfixturevalue('node').address}"


@pytest.fixture
def shop(shop_of, url):
    return shop_of(url)


# --- chords ---------------------------------------------------------------------------------------


@pytest.mark.sampled
@pytest.mark.parametrize("order", sorted(set(permutations((0, 0, 1, 2)))), ids=str)
def test_the_body_runs_once_with_results_in_order_whatever_is_delivered_twice(shop, order):
    result, parts = shop.chord(*(shop.echo.s(letter) for letter in "cab"))
    for step, index in enumerate(order, 1):
        shop.finish(parts[index])
        assert len(shop.bodies) == (len(set(order[:step])) == 3)
    assert (result.get(SECONDS), shop.errors) == (["c", "a", "b"], [])


def test_a_second_round_of_deliveries_changes_nothing(shop):
    result, parts = shop.chord(shop.echo.s(1), shop.echo.s(2))
    shop.run(*parts, *parts)
    assert result.state == states.PENDING
    shop.finish(*parts)
    assert (shop.bodies, shop.errors) == ([[1, 2]], [])


def test_the_first_outcome_of_a_part_counts(shop):
    _, (first, second) = shop.chord(shop.unique.s(), shop.echo.s(2))
    shop.run(first)
    value = shop.app.backend.get_result(first.headers["id"])
    shop.finish(first, second)
    assert shop.bodies == [[value, 2]]


@pytest.mark.slow
def test_a_chord_that_a_repeated_task_sends_twice_runs_its_body_once(shop):
    (shop.echo.s(1) | group(shop.echo.s(), shop.quiet.s(5)) | shop.body.s()).delay()
    (start,) = shop.take()
    shop.run(start)
    first, second = shop.take()
    shop.run(first, start)
    assert not shop.bodies
    shop.finish(second)
    assert shop.bodies == [[1, 5]]


def test_a_frozen_chord_that_has_ended_can_be_sent_again(shop):
    frozen = chord([shop.echo.s(1), shop.echo.s(2)], shop.body.s())
    frozen.freeze()
    for _ in range(2):
        frozen.delay()
        shop.finish()
    assert shop.bodies == [[1, 2], [1, 2]]


def test_one_frozen_signature_may_be_two_parts(shop):
    frozen = shop.unique.s()
    frozen.freeze()
    _, (first, second) = shop.chord(frozen, frozen)
    shop.finish(first)
    assert not shop.bodies
    shop.finish(second)
    assert [len(set(results)) for results in shop.bodies] == [2]


def test_parts_that_ignore_their_results_still_pass_them_on(shop):
    header = shop.quiet.s(1), shop.echo.s(2).set(ignore_result=True), shop.echo.s(None)
    _, parts = shop.chord(*header)
    shop.finish(*reversed(parts))
    assert shop.bodies == [[1, 2, None]]
    assert shop.app.backend.get_state(parts[0].headers["id"]) == states.PENDING


def test_a_part_that_fails_and_ignores_its_result_fails_the_chord(shop_of, url):
    shop = shop_of(url, task_ignore_result=True)
    shop.finish(*shop.chord(shop.fail.s("lamp"), shop.echo.s(2))[1])
    assert (shop.bodies, [repr(it.__cause__) for it in shop.errors]) == ([], ["KeyError('lamp')"])


def test_forgetting_a_part_or_the_header_does_not_harm_the_chord(shop):
    result, (first, second) = shop.chord(shop.echo.s(1), shop.echo.s(2))
    shop.run(first)
    result.parent.forget()
    result.parent.delete()
    shop.finish(second)
    assert result.get(SECONDS) == [1, 2]


@pytest.mark.sampled
@pytest.mark.parametrize("saves", [True, False])
def test_the_header_can_be_restored_afterwards_if_it_was_saved(shop, saves):
    result, parts = shop.chord(shop.echo.s(1), shop.echo.s(2))
    if saves:
        result.parent.save()
    shop.finish(*parts, *parts)
    assert (shop.app.backend.restore_group(result.parent.id) is not None) == saves
    assert shop.bodies == [[1, 2]]


def test_a_failure_ends_the_chord_once_after_its_last_part(shop):
    result, parts = shop.chord(shop.echo.s(1), shop.fail.s("lamp"), shop.fail.s("desk"))
    shop.finish(parts[2], parts[1], parts[1])
    assert (result.state, shop.errors) == (states.PENDING, [])
    shop.finish(parts[0], *parts)
    text = f"Dependency {parts[1].headers['id']} raised KeyError('lamp')"
    assert [(type(it), str(it)) for it in shop.errors] == [(ChordError, text)]
    assert (str(result.result), shop.bodies) == (text, [])


def test_a_revoked_part_fails_the_chord(shop):
    result, (first, second) = shop.chord(shop.echo.s(1), shop.echo.s(2))
    request = Context({**first.headers, **first.decode()[2]})
    for _ in range(2):  # as two workers do that both get the message
        shop.app.backend.mark_as_revoked(request.id, "expired", request)
    assert not shop.errors
    shop.finish(second)
    assert [type(it.__cause__) for it in shop.errors] == [TaskRevokedError]
    assert result.state == states.FAILURE


def test_a_failure_early_in_a_chain_of_the_header_fails_the_chord(shop):
    result, parts = shop.chord(shop.fail.s("lamp") | shop.echo.s(), shop.echo.s(2))
    shop.finish(parts[0], parts[0])
    assert not shop.errors
    shop.finish(parts[1])
    assert (len(shop.errors), result.state) == (1, states.FAILURE)


def test_a_body_that_cannot_be_sent_fails(shop, monkeypatch):
    result, parts = shop.chord(shop.echo.s(1), shop.echo.s(2))
    monkeypatch.setattr(shop.body, "apply_async", lambda *_, **__: 1 / 0)
    shop.finish(*parts, *parts)
    assert str(result.result).startswith("Callback error: ZeroDivisionError")
    assert len(shop.errors) == 1


HEADERS = {
    "retried": (lambda s: [s.flaky.s(1), s.echo.s(2)], [1, 2]),
    "replaced": (lambda s: [s.replaced.s([1, 2]), s.echo.s(3)], [[1, 2], 3]),
    "grown": (lambda s: [s.grow.s(1), s.echo.s(2)], [1, 1, 2]),
    "group": (lambda s: [group(s.echo.s(1), s.echo.s(1)), s.echo.s(3)], [1, 1, 3]),
    "chord": (lambda s: [chord([s.quiet.s(1), s.echo.s(2)], s.echo.s()), s.echo.s(3)], [[1, 2], 3]),
    "chain": (lambda s: [s.echo.s(1) | s.quiet.s(2), s.echo.s(3)], [2, 3]),
    "chain to group": (
        lambda s: [s.echo.s(1) | group(s.echo.s(), s.echo.si(2)), s.echo.s(3)],
        [[1, 2], 3],
    ),
    "generator": (lambda s: (s.echo.s(number) for number in range(3)), [0, 1, 2]),
}


@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.parametrize("name", HEADERS)
@pytest.mark.slow
def test_the_body_gets_the_shape_of_the_header(shop, name, step):
    header, expected = HEADERS[name]
    chord(header(shop), shop.body.s(), app=shop.app)()
    while messages := shop.take():
        shop.run(*messages[::step])
    assert shop.bodies == [expected]


def test_a_task_of_a_nested_group_counts_once(shop):
    _, (start, last) = shop.chord(*HEADERS["chain to group"][0](shop))
    shop.run(start)
    first, second = shop.take()
    shop.finish(first, first, last)
    assert not shop.bodies
    shop.finish(second)
    assert shop.bodies == [[[1, 2], 3]]


def test_a_header_may_be_larger_than_one_value(shop):
    """Long ids take the room of twenty thousand tasks."""
    header = [shop.quiet.s(n).set(task_id=str(n) * 400_000) | shop.quiet.s() for n in range(3)]
    _, parts = shop.chord(*header)
    shop.finish(*reversed(parts))
    assert shop.bodies == [[0, 1, 2]]


def pass_time(shop, seconds):
    """Bring each of the shop's keys this much closer to its expiry."""
    backend = shop.app.backend
    if hasattr(backend, "store"):
        bucket = backend.store.atomic("celery")
        lives = {key: bucket.read(key).ttl for key in bucket.keys(shop.queue)}
    else:
        lives = {key: backend.client.ttl(key) for key in backend.client.keys(f"{shop.queue}*")}
    for key, life in lives.items():
        if life < seconds + 1:
            backend.delete(key)
        else:
            backend.expire(key, round(life - seconds))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "pauses"),
    [
        ({"result_expires": 1000}, [900] * 6),
        ({"result_expires": 1000}, [450, 900, 450, 900, 450, 900]),
        ({"result_expires": 1000, "result_chord_expires": 9000}, [8000] * 4),
    ],
    ids=["slow", "uneven", "result_chord_expires"],
)
def test_a_chord_outlasts_the_results_of_its_parts(shop_of, url, request, settings, pauses):
    prefix = request.node.callspec.id
    options = {"result_backend_transport_options": {"global_keyprefix": prefix}}
    shop = shop_of(url, prefix, **settings, **options)
    result, parts = shop.chord(shop.grow.s(0), *map(shop.echo.s, pauses[1:]))
    for part, pause in zip(parts, pauses, strict=True):
        pass_time(shop, pause)
        shop.finish(part)
    assert result.get(SECONDS) == [0, 0, *pauses[1:]]
    assert shop.app.backend.get_state(parts[0].headers["id"]) == states.PENDING


# --- waiting --------------------------------------------------------------------------------------


def test_a_group_keeps_its_order_and_its_results(shop):
    result = group(shop.echo.s(1), shop.fail.s("lamp"), shop.echo.s(3))()
    shop.finish(*reversed(shop.take()))
    for _ in range(2):
        assert repr(result.get(SECONDS, propagate=False)) == "[1, KeyError('lamp'), 3]"
        with pytest.raises(KeyError):
            result.get(SECONDS)
        for member in result:  # as if they had expired
            shop.app.backend.delete(shop.app.backend.get_key_for_task(member.id))


@pytest.mark.sampled
@pytest.mark.parametrize("join", ["get", "join", "join_native"])
@pytest.mark.parametrize("timeout", [0, 0.01])
def test_a_join_times_out_unless_all_are_ready(shop, join, timeout):
    result = group(shop.echo.s(1), shop.echo.s(2))()
    first, second = shop.take()
    shop.run(first)
    with pytest.raises(celery.exceptions.TimeoutError):
        getattr(result, join)(timeout=timeout)
    shop.run(second)
    assert getattr(result, join)(timeout=SECONDS) == [1, 2]


@pytest.mark.slow
def test_a_large_group_is_joined_in_order(shop):
    ids = [f"{shop.queue} {number}" for number in range(300)]
    meta = lambda it: {"task_id": it, "status": states.SUCCESS, "result": it}  # noqa: E731
    backend = shop.app.backend
    for task_id in ids:
        backend.set(backend.get_key_for_task(task_id), backend.encode(meta(task_id)))
    assert shop.app.ResultSet([shop.app.AsyncResult(it) for it in ids]).get(SECONDS) == ids


def test_a_group_yields_what_is_ready_before_the_rest(shop):
    result = group(shop.echo.s(1), shop.echo.s(2))()
    first, second = shop.take()
    shop.run(second)
    metas = result.iter_native(timeout=SECONDS, interval=0.01)
    assert next(metas)[1]["result"] == 2
    shop.run(first)
    assert [meta["result"] for _, meta in metas] == [1]


def test_nested_groups_are_joined_in_their_shape(shop):
    a, b, c = (shop.echo.delay(number) for number in range(3))
    shop.finish()
    nested = shop.app.GroupResult("outer", [shop.app.GroupResult("inner", [a, b]), c])
    assert nested.get(SECONDS) == [[0, 1], 2]


@pytest.mark.parametrize("as_group", [False, True])
def test_on_message_gets_the_progress_of_a_task(shop, as_group):
    result, seen = shop.progress.delay(), []
    shop.finish()

    def on_message(meta):
        if meta["status"] not in seen:
            seen.append(meta["status"])
        shop.app.backend.mark_as_done(result.id, 7)

    waited = shop.app.GroupResult("progress", [result]) if as_group else result
    assert waited.get(SECONDS, interval=0.01, on_message=on_message) in (7, [7])
    assert seen == ["PROGRESS", states.SUCCESS]


def test_the_end_of_a_chain_raises_the_error_of_its_start(shop):
    result = (shop.fail.s("lamp") | shop.echo.s()).delay()
    shop.finish()
    with pytest.raises(KeyError, match="lamp"):
        result.get(SECONDS)
    result.forget()
    assert (result.state, result.parent.state) == (states.PENDING, states.PENDING)
