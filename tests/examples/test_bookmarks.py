"""The bookmarks service: a write replaces what its ETag covers, and nothing else."""

from __future__ import annotations

import asyncio

import pytest

from dynamokv.testing import Ring

pytest.importorskip("fastapi")
httpx2 = pytest.importorskip("httpx2")

from examples.bookmarks import demo  # noqa: E402
from examples.bookmarks.app import app  # noqa: E402


def ask(member, method, reader="ada", **options):
    async def request():
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app)) as http:
            return await http.request(method, f"http://service/bookmarks/{reader}", **options)

    app.state.kv = member.asynchronous
    return asyncio.run(request())


def save(member, bookmarks, etag):
    return ask(member, "PUT", json=bookmarks, headers={} if etag is None else {"If-Match": etag})


@pytest.mark.slow
def test_a_side_without_owners_saves_and_the_siblings_merge():
    with Ring(5) as ring:
        owners = ring.owners("ada", bucket="bookmarks")
        others = [member for member in ring.nodes if member not in owners]
        etag = ask(owners[0], "GET").headers["ETag"]
        ring.partition(owners, others)
        ring.advance(3)
        assert ask(others[0], "GET").status_code == 503
        assert save(owners[0], {"Emma": 80}, etag).is_success
        assert save(others[0], {"Emma": 35, "Ulysses": 12}, etag).is_success
        ring.heal()
        ring.advance(10)
        assert ask(owners[1], "GET").json() == {"Emma": 80, "Ulysses": 12}


def test_the_etag_of_a_write_does_not_cover_its_siblings():
    with Ring(1) as ring:
        etag = ask(ring[0], "GET").headers["ETag"]
        save(ring[0], {"Emma": 80}, etag)
        own = save(ring[0], {"Ulysses": 12}, etag).headers["ETag"]
        save(ring[0], {"Ulysses": 1}, f"W/{own}")
        assert ask(ring[0], "GET").json() == {"Emma": 80, "Ulysses": 1}


def test_a_write_without_a_valid_etag_changes_nothing():
    with Ring(1) as ring:
        assert save(ring[0], {"Emma": 1}, None).status_code == 428
        for etag in ("*", '""', '"00ff"', ask(ring[0], "GET", "bob").headers["ETag"]):
            assert save(ring[0], {"Emma": 1}, etag).status_code == 412
        assert ask(ring[0], "GET").json() == {}


@pytest.mark.slow
def test_the_demo_merges_two_siblings_and_replaces_them(capsys):
    demo.main()
    assert [line for line in capsys.readouterr().out.splitlines() if "GET" in line] == [
        "GET shows {}; siblings: 0",
        "GET shows {'Emma': 80, 'Ulysses': 12}; siblings: 2",
        "GET shows {'Emma': 80, 'Ulysses': 1}; siblings: 1",
    ]
