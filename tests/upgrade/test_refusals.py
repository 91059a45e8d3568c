"""What is too old to run beside this release is refused with a cure, and the cure works."""

import pytest

import dynamokv
from tests.upgrade.cases import case, releases
from tests.upgrade.load import PATIENT, Load
from tests.upgrade.programs import contents
from tests.upgrade.programs.contents import KINDS
from tests.upgrade.releases import COMMITS, PREVIOUS, RemoteError, since
from tests.upgrade.rings import SMALL, Ring

OLDER = [name for name in COMMITS if name != PREVIOUS]


def files_in(folder):
    return {it.relative_to(folder): it.read_bytes() for it in folder.rglob("*") if it.is_file()}


def refusal(function, *arguments, **options):
    """The text of the error. To wait until the time is over is no refusal."""
    with pytest.raises(RemoteError) as raised:
        function(*arguments, **options)
    assert not str(raised.value).startswith("JoinTimeout"), str(raised.value)
    return str(raised.value)


def refusals_of_this_release(ring, running, new):
    """What a restarted member, a newcomer and a client are told. Then the ring is as it was."""
    ring.stop(2)
    before = files_in(ring.directory(2))
    texts = [refusal(ring.start, new, 2), refusal(ring.start, new, 3)]
    assert files_in(ring.directory(2)) == before
    texts.append(refusal(new.connect, ring.seeds))
    ring.start(running, 2)
    ring.settle()
    assert all(len(it["members"]) == 3 for it in ring.statuses())
    return texts


@releases(OLDER, always=["0.1.0b", "0.8.0"])
def test_a_running_older_ring_must_be_stopped_whole(old, new, tmp_path):
    ring = Ring(tmp_path, **PATIENT).found(old)
    ring.members[0].run(contents.write, old.has(KINDS))
    for text in refusals_of_this_release(ring, old, new):
        assert "stop all" in text.lower()
        assert PREVIOUS in text
    ring.stop()
    ring.start_together([new] * 3)
    new.connect(ring.seeds, **PATIENT).run(contents.check, old.has(KINDS))


@pytest.mark.timeout(600)
@releases(["0.3.0", "0.6.0", "0.8.0"], always=["0.8.0"])
def test_an_unfinished_ring_rolls_after_the_named_command(old, release, new, tmp_path):
    ring, previous = Ring(tmp_path, **PATIENT).found(old), release(PREVIOUS)
    ring.members[0].run(contents.write, old.has(KINDS))
    ring.stop()
    ring.start_together([previous] * 3)
    assert ring.members[0].status()["rollback"]["open"]
    for text in refusals_of_this_release(ring, previous, new):
        assert "finish-upgrade" in text

    previous.command("finish-upgrade", ring.seeds[0])
    ring.wait_until(lambda it: not it["rollback"]["open"], "the earlier upgrade is finished")
    load = Load(ring, previous, new)
    for number in range(3):
        load.restart(number, new)
    load.check()
    ring.members[0].run(contents.check, old.has(KINDS))


@pytest.fixture
def new_ring(new, tmp_path):
    ring = Ring(tmp_path).found(new, 1)
    yield ring
    assert len(ring.members[0].status()["members"]) == 1
    ring.members[0].put("still", "serving")


@releases(COMMITS, always=["0.1.0b", "0.8.0", PREVIOUS])
def test_a_new_ring_refuses_earlier_members(old, new_ring):
    text = refusal(new_ring.start, old, 1)
    assert "upgrade" in text.lower()
    assert dynamokv.__version__ in text or PREVIOUS in text


def assert_names_release_and_cure(text, old):
    assert "upgrade" in text.lower()
    assert PREVIOUS in text
    # The releases up to 0.3.0 cannot be told apart.
    assert (old.name if old.name in since("0.4.0") else "0.3.0") in text


@releases(OLDER, always=["0.1.0b", "0.8.0"])
def test_a_new_ring_refuses_older_clients(old, new_ring):
    text = refusal(lambda: old.connect(new_ring.seeds).get("key"))
    assert_names_release_and_cure(text, old)


@releases(OLDER[1:], always=["0.8.0"])  # the first build has no workers
def test_a_new_member_refuses_older_workers(old, new, tmp_path, capfd):
    """Such a worker ignores a refusal, so the member logs it."""
    ring = Ring(tmp_path, shared=True).found(new, 1)
    host = {"data_dir": str(ring.directory(0)), "shared": True, **SMALL}
    with pytest.raises(RemoteError) as raised:
        old.join(*ring.seeds, timeout=3, **host).get("key")
    assert_names_release_and_cure(f"{raised.value} {capfd.readouterr().err}", old)


@pytest.mark.parametrize("old", [case("0.3.0"), case("0.8.0", always=True)], indirect=True)
def test_an_older_member_cannot_return_to_its_ring_after_a_full_stop(old, new, tmp_path):
    """It was dead when the others were upgraded, so its directory has the old record."""
    ring = Ring(tmp_path, **PATIENT).found(old)
    ring.kill()
    ring.start_together([new] * 2)
    ring.members[0].put("key", 1)
    with pytest.raises(RemoteError):  # it may be ready before it hears of its refusal
        # Its own copy may keep this write, which is not acknowledged, so it gets its own key.
        ring.start(old, 2).put("other", "lost", timeout=2)
    if 2 in ring.members:
        ring.kill(2)
    assert (ring.members[1].get("key"), ring.members[1].get("other")) == (1, None)
    assert ring.start(new, 2).get("key", consistency="all") == 1
