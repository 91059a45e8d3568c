"""The causes of failures and the purposes of requests reach the previous release, come from it, and
pass through it."""

from itertools import count

import pytest

from tests.upgrade.load import PATIENT
from tests.upgrade.programs import contents, frames
from tests.upgrade.programs.unfinished_work import AFTER, abandon_transfer
from tests.upgrade.releases import PREVIOUS, RemoteError
from tests.upgrade.rings import Ring

pytestmark = pytest.mark.program


@pytest.fixture(params=["old", "new"])
def both(request, old, new):
    """The two releases, in either order."""
    return (old, new) if request.param == "old" else (new, old)


def test_a_client_frees_the_key_of_a_dead_transaction(both, tmp_path):
    """Only the cause of the refusal tells the reader that it can help."""
    ring = Ring(tmp_path, **PATIENT).found(both[0], 1)
    for number, release in enumerate(both):
        ring.members[0].run(abandon_transfer, f"bank {number}", committed=True)
        bank = release.connect(ring.seeds, **PATIENT).atomic(f"bank {number}")
        assert bank.get("ada") == AFTER["ada"]


def test_a_worker_frees_it_through_a_member_that_is_no_owner(both, new, tmp_path):
    owning, relaying = both
    ring = Ring(tmp_path, n=1, **PATIENT)
    owner = ring.start(owning, 0, **({"rollback_to": PREVIOUS} if owning is new else {}))
    ring.start(relaying, 1, shared=True)
    ring.settle()
    buckets = (
        name
        for name in map(str, count())
        if owner.atomic(name).explain("ada")["owners"][0]["address"] == ring.addresses[0]
    )
    for release, bucket in zip(both, buckets, strict=False):
        owner.run(abandon_transfer, bucket, committed=True)
        assert ring.attach(release, 1).atomic(bucket).get("ada") == AFTER["ada"]


def test_a_writer_learns_of_an_index_that_the_other_release_has_created(both, tmp_path):
    """Only the cause of the refusal tells it to load the index and to write again."""
    member = Ring(tmp_path, **PATIENT).start(both[0], 0)
    users = both[1].connect([member.address], **PATIENT).atomic("users")
    users.put("bob", {"mail": "b@x"})
    member.run(contents.write, [contents.StoredIndexes()])
    users.put("eve", {"mail": "e@x"})
    with pytest.raises(RemoteError, match="UniqueViolation"):
        users.put("joe", {"mail": "a@x"})


def test_each_release_reads_every_cause_and_purpose_of_the_other(old, new):
    earlier, later = old.join(), new.join()
    for written, reader in (
        (earlier.run(frames.write), later),
        (later.run(frames.write_for_the_previous_release), earlier),
    ):
        data, meanings = zip(*written, strict=True)
        assert tuple(reader.run(frames.read, it) for it in data) == meanings
