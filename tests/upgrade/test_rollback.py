"""A ring goes back to an earlier release while it serves, or refuses a release that it has
outgrown."""

import shutil
from itertools import count
from random import Random

import pytest

import dynamokv
from dynamokv.api.large import clearing
from dynamokv.causality.vector_clock import FLOOR
from dynamokv.cli.commands import main
from dynamokv.protocol.membership.agreeing.ring_level import RingLevel
from dynamokv.protocol.replica import saved_trees
from dynamokv.records.record import SHORT_ENTRIES
from tests.support.handles import runtime_of
from tests.support.ports import free_addresses
from tests.support.upgraded import founded_earlier
from tests.upgrade.test_previous_release import RELEASE_0_7, RELEASE_0_8, RingWithTransactions
from tests.upgrade.test_under_load import Ring
from tests.waiting import SECONDS, until

SMALL = {"partitions": 8, "durability": "os", "tombstone_grace": 1.0}


@pytest.fixture(autouse=True)
def _clear_by_marks(monkeypatch):
    monkeypatch.setattr(clearing, "SMALL_KEYS", 0)


def with_a_late_refusal(monkeypatch):
    """A member that hears of its refusal before it is ready does not start. This one runs on."""
    refuse = RingLevel.refuse_if_too_old
    monkeypatch.setattr(RingLevel, "refuse_if_too_old", lambda *it: refuse(*it)[1:])


def lengthen_a_context(member):
    """Write a key as if its coordinator had crashed after each write."""
    for number in range(SHORT_ENTRIES + 2):
        runtime_of(member).state.dots.take_new_actor(regained=True)
        member.put("long", number, timeout=SECONDS)


def cache_in(handle):
    """A cached function with a new result at each miss."""
    misses = count()

    @handle.cached(ttl=600, name="page")
    def page(_number):
        return next(misses)

    return page


def clear_and_refill(page):
    before = [page(number) for number in range(4)]
    assert [page(number) for number in range(4)] == before
    page.invalidate_all()
    assert min(page(number) for number in range(4)) > max(before)


def check(addresses, capsys):
    passes = main(["status", "--check", "--timeout", str(SECONDS), *addresses]) == 0
    return passes, capsys.readouterr().out


@pytest.mark.parametrize(
    ("old_source", "release"),
    [
        pytest.param("eddd5240", "0.3.0", marks=pytest.mark.chaos),
        pytest.param("a8c0bafc", "0.4.0", marks=pytest.mark.chaos),
        pytest.param("2b447205", "0.5.0", marks=pytest.mark.chaos),
        pytest.param("54eef91f", "0.6.0", marks=pytest.mark.chaos),
    ],
    indirect=["old_source"],
)
def test_a_ring_is_upgraded_and_rolled_back_one_member_at_a_time(
    old_release, release, tmp_path, capsys
):
    with Ring(old_release, tmp_path, 3, **SMALL) as ring:
        page = cache_in(ring.client)
        for number in range(3):
            ring.restart_under_load(number, rollback_to=release)
        addresses = [member.address for member in ring.members.values()]
        for _ in range(2):
            lengthen_a_context(ring.members[0])
            clear_and_refill(page)
        assert any(member.status()["clear_marks"] for member in ring.members.values())
        if release == "0.3.0":
            assert FLOOR not in ring.members[0].read("long").context
        else:
            raise_the_level(ring)
        assert main(["status", "--timeout", str(SECONDS), *addresses]) == 0
        assert f"rollback to {release}: possible, and kept so" in capsys.readouterr().out

        for number in range(3):
            cached = page("kept")
            ring.restart_under_load(number, old_release)
            until(lambda: check(addresses, capsys)[0], "the check passes")
            assert page("kept") == cached
            clear_and_refill(page)
        assert {it.get("long") for it in ring.members.values()} == {SHORT_ENTRIES + 1}
        ring.restart_under_load(0)
        ring.check()


@pytest.mark.program
@pytest.mark.parametrize(
    ("old_source", "release"),
    [(RELEASE_0_8, "0.8.0"), (RELEASE_0_7, "0.7.0")],
    indirect=["old_source"],
)
def test_transactions_go_on_through_an_upgrade_and_back(old_release, release, tmp_path, capsys):
    with RingWithTransactions(old_release, tmp_path, 3, **SMALL) as ring:
        page = cache_in(ring.client)
        for number in range(3):
            ring.restart_under_load(number, rollback_to=release)
        assert ring.client.finish_upgrade(timeout=SECONDS) is False
        ring.client.regroup(timeout=SECONDS)
        assert ring.client.status()["rollback"]["kept_open"]
        addresses = [member.address for member in ring.members.values()]
        lengthen_a_context(ring.members[0])
        clear_and_refill(page)
        cached = page("kept")

        for number in range(3):
            ring.restart_under_load(number, old_release)
        until(lambda: check(addresses, capsys)[0], "the check passes")
        assert page("kept") == cached
        assert {it.get("long") for it in ring.members.values()} == {SHORT_ENTRIES + 1}
        ring.check()


def rows_in_trees(member):
    trees = runtime_of(member).state.trees
    until(lambda: not trees.unknown, "the trees are loaded or built")
    return sum(tree.rows for tree in trees.by_partition.values())


@pytest.mark.chaos
@pytest.mark.parametrize("old_source", ["a8c0bafc"], indirect=True)
@pytest.mark.parametrize("new_end", ["close", "kill"])
@pytest.mark.parametrize("old_end", ["close", "kill"])
def test_two_releases_take_turns_on_one_directory(
    old_release, new_end, old_end, tmp_path, monkeypatch
):
    """Neither trusts Merkle trees that it saved before the other wrote, or repeats a dot."""
    monkeypatch.setattr(saved_trees, "UNSAVED_ROWS", 0)
    monkeypatch.setattr(saved_trees, "SEARCH_UPKEEPS", 1)
    (address,), directory = free_addresses(1), tmp_path / "data"
    settings = {"data_dir": str(directory), "partitions": 8, "memtable_bytes": "256KiB"}
    # Long keys make an index so large that it is stored in parts.
    values = {Random(number).randbytes(450).hex(): "v" * 4000 for number in range(80)}

    old = old_release.join(address, **settings)
    old.put("cart", "first")
    old.close()

    with dynamokv.join(address, **settings) as member:
        for key, value in values.items():
            member.put(key, value)
        until(
            lambda: any(b"parts" in it.read_bytes() for it in directory.glob("table-*[0-9]")),
            "a table has parts",
        )
        until(lambda: runtime_of(member).state.saved_trees._saved, "the trees are saved")
        member.put("cart", "in the journal")
        context = member.read("cart").context
        if new_end == "kill":
            until(lambda: len([*directory.glob("wal-*")]) == 1, "the flush has ended")
            settings["data_dir"] = str(shutil.copytree(directory, tmp_path / "as after a kill"))

    old = old_release.join(address, **settings)
    assert {key: old.get(key) for key in values} == values
    assert old.get("cart") == "in the journal"
    old.put("cart", "old")
    old.put("another key", 1)
    getattr(old, old_end)()

    with dynamokv.join(address, **settings) as member:
        assert rows_in_trees(member) == len(values) + 2
        member.put("cart", "new", context=context)
        assert sorted(member.read("cart").values) == ["new", "old"]


@pytest.mark.program
@pytest.mark.parametrize("old_source", ["a8c0bafc"], indirect=True)
@founded_earlier()
def test_the_previous_release_delivers_a_write_that_no_owner_has(old_release, tmp_path):
    """The ring never had ``rollback_to``, and a hint with a fallback's dot is the only copy."""
    addresses = free_addresses(3)

    def start(release, number):
        folder = str(tmp_path / str(number))
        return release.join(addresses[number], seeds=addresses[:1], data_dir=folder, n=1, **SMALL)

    with start(dynamokv, 0) as first, start(dynamokv, 1) as second:
        with start(dynamokv, 2) as owner:
            until(lambda: not owner.status()["changes"], "no partition moves")
            keys = map(str, range(200))
            key = next(
                it for it in keys if owner.explain(it)["owners"][0]["address"] == owner.address
            )
            owner.put(key, "at the owner")
        assert first.put(key, "in a hint", consistency="any", timeout=SECONDS).sloppy
        until(lambda: first.status()["hints"] or second.status()["hints"], "the hint is counted")
        fallback, other = (first, second) if first.status()["hints"] else (second, first)
        number = addresses.index(fallback.address)
        fallback.close()
        old_fallback, old_owner = start(old_release, number), start(old_release, 2)
        until(lambda: old_owner.get(key, timeout=SECONDS) == "in a hint", "the hint arrives")
        assert sorted(other.read(key, timeout=SECONDS).values) == ["at the owner", "in a hint"]
        old_fallback.put(key, "merged", timeout=SECONDS)
        assert list(other.read(key, timeout=SECONDS).values) == ["merged"]


def clear_a_cache(ring):
    clear_and_refill(cache_in(ring.client))
    assert ring.members[0].status()["clear_marks"]


def raise_the_level(ring):
    lengthen_a_context(ring.members[0])
    until(
        lambda: all(runtime_of(it).state.ring.topology.level for it in ring.members.values()),
        "the ring needs 0.4.0",
    )


@pytest.mark.parametrize(
    ("old_source", "needed"),
    [
        pytest.param("194ed81", "0.3.0", marks=pytest.mark.chaos),
        pytest.param("eddd5240", "0.4.0", marks=pytest.mark.program),
    ],
    indirect=["old_source"],
)
@founded_earlier()
def test_a_release_that_the_ring_has_outgrown_is_refused(
    old_release, needed, tmp_path, capsys, monkeypatch
):
    """A member of 0.2.0 started beside a clear mark, the check passed, and reads failed."""
    with Ring(old_release, tmp_path, 3, members_of=dynamokv, **SMALL) as ring:
        addresses = [member.address for member in ring.members.values()]
        settings = {"seeds": addresses, "timeout": SECONDS, **SMALL}
        directory, earlier = tmp_path / "2", tmp_path / "earlier"
        ring.stop(2)
        shutil.copytree(directory, earlier)
        if needed == "0.3.0":
            clear_a_cache(ring)
        else:
            ring.start(2)
            raise_the_level(ring)
            ring.stop(2)
            with pytest.raises(AssertionError, match="format 1 or 2, not 4"):
                old_release.join(addresses[2], data_dir=str(directory), **settings)
        with pytest.raises(AssertionError, match=f"JoinRefused.*need dynamokv {needed}"):
            old_release.join(data_dir=str(tmp_path / "newcomer"), **settings)

        with_a_late_refusal(monkeypatch)
        old = old_release.join(addresses[2], data_dir=str(earlier), **settings)
        until(lambda: not old.status()["healthy"], "its own checks fail")
        for asked in (addresses[:2], addresses[2:]):
            passes, said = check(asked, capsys)
            assert not passes
            assert f"need dynamokv {needed}" in said
        with dynamokv.connect(addresses[:2]) as client:
            for number in range(16):
                for bucket in (client, client.atomic("beside")):
                    bucket.put(f"beside {number}", number, timeout=SECONDS)
                    assert bucket.get(f"beside {number}", timeout=SECONDS) == number
        old.close()
        ring.start(2)
        until(lambda: check(addresses, capsys)[0], "the check passes")
        ring.check()
