"""An entry that cannot fit is refused, and evicts nothing."""

import pytest

from dynamokv.protocol.extensions.eviction import oversize
from dynamokv.records.keys import atomic_name
from dynamokv.records.part_names import PART_BYTES, part_names, sized_token
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import AtomicBatch, encode_call
from tests.protocol.extensions.eviction.caching import BYTES_MAX, Cache
from tests.protocol.extensions.paxos import requests as atomic

PAGES = [0, 1, 2]


def with_pages(bounds=(BYTES_MAX,), **options):
    cache = Cache(bounds=bounds, **options)
    cache.fill(PAGES)
    return cache


def is_refused(cache, request):
    reply = cache.ask(request)
    cache.run(0.1)
    return type(reply) is m.Failed and reply.no_room and cache.kept(PAGES) == PAGES


def parts(cache, count, **options):
    keys = part_names(sized_token(count * PART_BYTES, bytes(8)), count)
    names = [atomic_name(b"dynamokv.parts", key.encode()) for key in keys]
    return [cache.writing(0, PART_BYTES, **options)._replace(names=[name]) for name in names]


@pytest.mark.parametrize(("is_atomic", "evict"), [(False, True), (True, True), (True, False)])
def test_a_value_over_the_bound_evicts_nothing(is_atomic, evict):
    cache = with_pages(is_atomic=is_atomic)
    assert is_refused(cache, cache.writing("large", 2 * BYTES_MAX, evict=evict))


@pytest.mark.parametrize("is_atomic", [False, True])
def test_a_value_has_to_fit_beside_the_data_that_stays(is_atomic):
    cache = with_pages(is_atomic=is_atomic)
    cache.fill("abcd", BYTES_MAX // 8, evict=False)
    assert is_refused(cache, cache.writing("large", BYTES_MAX * 2 // 5))
    cache.put("large", BYTES_MAX * 3 // 5, evict=False)


def test_what_is_expired_or_deleted_leaves_room():
    cache = with_pages()
    cache.fill("abcde", BYTES_MAX // 8, evict=False, ttl_ms=100)
    cache.ask(atomic.write(b"", names=[cache.name("e")]))
    cache.run(1.5)
    cache.put("large", BYTES_MAX // 2)


def test_a_survey_does_not_spin_at_a_cold_row(monkeypatch):
    cache, pages = with_pages(), []

    def cold_page(_):
        pages.append([])
        assert len(pages) == 1
        return []

    monkeypatch.setattr(oversize.RowScanner, "page", cold_page)
    assert cache.first.core.eviction._near.waiting._oversize.refused_bytes(
        cache.writing("large", 2 * BYTES_MAX)
    )


def test_a_large_store_is_judged_by_its_first_rows(monkeypatch):
    monkeypatch.setattr(oversize, "SURVEY_ROWS", 4)
    cache = with_pages()
    cache.fill(range(10, 40), evict=False)
    assert is_refused(cache, cache.writing("large", BYTES_MAX * 3 // 5))


@pytest.mark.slow
def test_the_smallest_owner_refuses_a_part_for_its_whole_entry():
    cache = with_pages(bounds=(4 * PART_BYTES, None, None))
    assert is_refused(cache, parts(cache, 4)[0])


@pytest.mark.slow
def test_the_earlier_parts_of_an_unmarked_entry_count_once():
    cache = with_pages(bounds=(5 * PART_BYTES,))
    assert is_refused(cache, parts(cache, 6, evict=False)[0])
    for part in parts(cache, 4, evict=False):
        assert cache.ask(part).applied
        cache.run(oversize.SURVEY_SECONDS)


def test_a_batch_is_taken_apart_so_that_its_other_values_are_stored():
    cache = with_pages()
    calls = [cache.writing("small"), cache.writing("large", BYTES_MAX)]
    batch = AtomicBatch(0, 0, 5000, [it.names[0] for it in calls], [*map(encode_call, calls)])
    assert cache.cluster.ask(cache.first, batch).code == m.FailedCode.REGROUP


def test_a_survey_that_runs_out_of_time_counts_only_what_it_has_seen(monkeypatch):
    monkeypatch.setattr(oversize, "READ_SECONDS_MAX", -1)
    cache = with_pages()
    assert is_refused(cache, cache.writing("large", 2 * BYTES_MAX))
    cache.put("large", BYTES_MAX * 3 // 5)
