"""The benchmark of a full cache: its traces, its model, and a quick run."""

import json
from collections import Counter
from itertools import islice
from random import Random

import pytest

from benchmarks.__main__ import main
from benchmarks.harness import servers
from benchmarks.workloads.pages import eviction
from benchmarks.workloads.pages.eviction import traces


def test_the_model_evicts_the_page_that_was_used_longest_ago():
    hits = traces.lru_hits([1, 2, 1, 3, 1, 2], entries=2)
    assert list(hits) == [False, False, True, False, True, False]


def test_the_skewed_trace_prefers_the_first_pages_and_scans_reach_all():
    asked = Counter(islice(traces.skewed(100, Random(1)), 4000))
    assert asked[0] > 3 * asked[9] > 6 * asked[99]
    assert set(islice(traces.with_scans(100, Random(1)), 400)) == set(range(100))


@pytest.mark.parametrize(
    ("part", "sizes"),
    [("mixed", traces.SIZES), ("crawler", (200, 50_000)), ("change", (2000, 100_000))],
)
def test_a_trace_of_sizes_reads_one_entry_in_each_request(part, sizes):
    trace = list(eviction.SIZES[part](40_000_000, 3000, Random(part)))
    assert [sum(it.is_read for it in request) for request in trace] == [1] * 3000
    found = {it.size_bytes for request in trace for it in request}
    assert (min(found), max(found)) == sizes


@pytest.mark.program
@pytest.mark.timeout(400)
def test_a_quick_run_evicts_pages_and_nothing_else(tmp_path):
    pytest.importorskip("django")
    output = tmp_path / "latest.json"
    main(["eviction", "--quick", f"--output={output}"])
    found = {row["name"]: row["median"] for row in json.loads(output.read_text("utf-8"))["rows"]}
    has_redis = not servers.missing("redis")
    names = [name for name in eviction.FIGURES if name.startswith("eviction.memory.")]
    names = [name for name in names if ".sizes." not in name or ".crawler." in name]
    assert found.keys() == {name for name in names if has_redis or "redis" not in name}
    for name, value in found.items():
        figure = name.split(".", 4)[-1]
        if figure in ("wrong", "sessions", "increments"):
            assert value == 0, name
        elif figure in ("peak", "ratio"):
            assert value > 0, name
    assert sum(value for name, value in found.items() if name.endswith(".evicted")) > 0
