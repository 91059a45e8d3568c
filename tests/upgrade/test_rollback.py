"""A ring goes back to the previous release while it serves, or refuses a release that it has
outgrown."""

import shutil
from itertools import count

import pytest

import dynamokv
from dynamokv.api.large import clearing
from dynamokv.causality.vector_clock import FLOOR
from dynamokv.cli.commands import main
from dynamokv.protocol.membership.agreeing.ring_level import RingLevel
from dynamokv.wire.stored.record import SHORT_ENTRIES
from tests.support.handles import runtime_of
from tests.upgrade.test_under_load import Ring
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.program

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


@pytest.mark.parametrize("old_source", ["eddd5240"], indirect=True)
def test_a_ring_is_upgraded_and_rolled_back_one_member_at_a_time(old_release, tmp_path, capsys):
    with Ring(old_release, tmp_path, 3, **SMALL) as ring:
        page = cache_in(ring.client)
        for number in range(3):
            ring.restart_under_load(number, rollback_to="0.3.0")
        addresses = [member.address for member in ring.members.values()]
        for _ in range(2):
            lengthen_a_context(ring.members[0])
            clear_and_refill(page)
        assert any(member.status()["clear_marks"] for member in ring.members.values())
        assert FLOOR not in ring.members[0].read("long").context
        assert main(["status", "--timeout", str(SECONDS), *addresses]) == 0
        assert "rollback to 0.3.0: possible, and kept so" in capsys.readouterr().out

        for number in range(3):
            cached = page("kept")
            ring.restart_under_load(number, old_release)
            until(lambda: check(addresses, capsys)[0], "the check passes")
            assert page("kept") == cached
            clear_and_refill(page)
        assert {it.get("long") for it in ring.members.values()} == {SHORT_ENTRIES + 1}
        ring.restart_under_load(0)
        ring.check()


def clear_a_cache(ring):
    clear_and_refill(cache_in(ring.client))
    assert ring.members[0].status()["clear_marks"]


def close_the_way_back(ring):
    lengthen_a_context(ring.members[0])
    until(
        lambda: not any(it.status()["rollback"]["open"] for it in ring.members.values()),
        "the ring needs this release",
    )


@pytest.mark.parametrize(
    ("old_source", "needed"), [("194ed81", "0.3.0"), ("eddd5240", "0.4.0")], indirect=["old_source"]
)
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
            close_the_way_back(ring)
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
