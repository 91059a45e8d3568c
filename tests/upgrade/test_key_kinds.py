"""Earlier releases never get the chance to misplace, list or clear counters and ordered items."""

import json
from contextlib import ExitStack

import pytest

import dynamokv
from dynamokv import backup
from tests.support.ports import free_addresses
from tests.waiting import until


@pytest.mark.program
@pytest.mark.parametrize("old_source", ["2b447205"], indirect=True)
def test_the_first_use_waits_for_the_upgrade_and_ends_the_way_back(old_release, tmp_path):
    addresses = free_addresses(2)
    small = {"partitions": 8, "n": 1, "durability": "os", "seeds": addresses[:1]}
    first, second = [{"data_dir": str(tmp_path / name), **small} for name in "ab"]
    values = {f"key {number}": number for number in range(20)}
    with ExitStack() as stack:
        old = old_release.join(addresses[0], **first)
        old_client = old_release.connect(addresses[:1])
        old_client.batch_put(values)
        client = stack.enter_context(dynamokv.connect(addresses[:1]))
        with pytest.raises(dynamokv.UpgradeRequired, match=r"0\.6"):
            client.ordered("p").put("a", 1)

        member = stack.enter_context(dynamokv.join(addresses[1], **second))
        for kv in (member, client):
            with pytest.raises(dynamokv.UpgradeRequired, match=r"0\.6"):
                kv.ordered("p").put("a", 1)
        assert member.status()["rollback"]["open"]

        old.close()
        with dynamokv.join(addresses[0], **first):
            until(lambda: not member.status()["rollback"]["kept_open"], "the release is known")
            member.ordered("p").batch_put(values).raise_for_errors()
            assert [*client.ordered("p")] == sorted(values)
            assert old_client.batch_get([*values]) == dict(member.items()) == values

        with pytest.raises(AssertionError, match="format 1 to 4, not 5"):
            old_release.join(addresses[0], **first)
        with dynamokv.join(addresses[0], **first) as back:
            assert dict(back.ordered("p").items()) == values


PAGES = {f"page {number}": number for number in range(30)}

OPEN = """
import io, itertools, json, sys
import dynamokv
from dynamokv import backup

function, options = json.loads(sys.argv[1])
with getattr(dynamokv, function)(**options) as kv, kv.watch("any key"):
    pages, seen = kv.bucket("pages"), {}
"""

COPY = """
    for name, copy in {
        "backup": lambda: backup.create(kv, sys.argv[2]).keys,
        "export": lambda: backup.export_to(kv, io.BytesIO()),
        "export of pages": lambda: backup.export_to(kv, io.BytesIO(), bucket="pages"),
        "export of others": lambda: backup.export_to(kv, io.BytesIO(), bucket="others"),
    }.items():
        try:
            seen[name] = copy()
        except dynamokv.DynamoKVError as error:
            seen[name] = "refused" if "0.6 or later" in str(error) else repr(error)
"""

USE_ORDINARY_KEYS = """
    paged = [None]
    for _ in range(10):
        paged += itertools.islice(pages.keys(after=paged[-1]), 7)
    seen["paged"], seen["items"] = sorted(paged[1:]), dict(pages.items())
    seen["binary"] = [*pages.keys(bytes([254])), *pages.keys(bytes([255]))]
    seen["counts"] = pages.estimated_count(), pages.clear()
"""

USE_ALL_KINDS = """
    seen["counters"] = dict(kv.counters("pages").items())
    seen["partition keys"] = sorted(pages.partition_keys())
    seen["counts"] = pages.estimated_count(), pages.clear(), kv.counters("pages").clear()
"""


@pytest.fixture
def kv(tmp_path):
    """The shared member of a ring of two, so a client also asks a member that is not its seed."""
    small = {"partitions": 8, "n": 1, "durability": "os"}
    with (
        dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "a", shared=True, **small) as first,
        dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "b", seeds=[first.address], **small),
    ):
        first.bucket("pages").batch_put(PAGES).raise_for_errors()
        first.bucket("others").put("key", 1)
        yield first


@pytest.fixture(params=["client", "worker"])
def old_program(request, kv, old_release, tmp_path):
    """Runs some of the steps above in an earlier release, and returns what they have seen."""
    how = "connect", {"nodes": [kv.address]}
    if request.param == "worker":
        how = "join", {"data_dir": str(tmp_path / "a"), "shared": True, "partitions": 8, "n": 1}
    arguments = json.dumps(how), tmp_path / "backups"
    return lambda steps: old_release.run(f"{OPEN}{steps}print(json.dumps(seen))", *arguments)


def add_other_kinds(kv):
    for page in PAGES:
        kv.counters("pages").incr(page, 500)
        kv.bucket("pages").ordered(page).put("comment", 1)


@pytest.mark.program
@pytest.mark.parametrize("old_source", ["eddd5240", "2b447205"], indirect=True)
def test_a_release_without_counters_and_items_meets_only_ordinary_keys(kv, old_program):
    """Its ``clear()`` deleted the counters, and ``keys(after=...)`` skipped or repeated keys."""
    add_other_kinds(kv)
    assert old_program(USE_ORDINARY_KEYS) == {
        "paged": sorted(PAGES),
        "items": PAGES,
        "binary": [],
        "counts": [30, 30],
    }
    assert dict(kv.counters("pages").items()) == dict.fromkeys(PAGES, 500)
    assert sorted(kv.bucket("pages").partition_keys()) == sorted(PAGES)


@pytest.mark.program
@pytest.mark.parametrize("old_source", ["a8c0bafc", "2b447205"], indirect=True)
def test_its_backups_and_exports_fail_only_if_they_meet_one(kv, old_program):
    kv.ordered("deleted").put("item", 1)
    kv.ordered("deleted").clear()
    assert [*old_program(COPY).values()] == [31, 31, 30, 1]
    add_other_kinds(kv)
    assert [*old_program(COPY).values()] == ["refused", "refused", "refused", 1]


@pytest.mark.program
@pytest.mark.parametrize("old_source", ["eddd5240"], indirect=True)
def test_a_backup_that_begins_with_a_plain_listing_is_complete_or_fails(kv, old_program):
    add_other_kinds(kv)
    assert old_program(COPY)["backup"] in (91, "refused")


@pytest.mark.program
@pytest.mark.parametrize("old_source", ["54eef91f"], indirect=True)
def test_release_0_6_lists_clears_and_backs_up_all_kinds(kv, old_program, tmp_path):
    add_other_kinds(kv)
    assert old_program(COPY + USE_ALL_KINDS) == {
        "backup": 91,
        "export": 91,
        "export of pages": 90,
        "export of others": 1,
        "counters": dict.fromkeys(PAGES, 500),
        "partition keys": sorted(PAGES),
        "counts": [60, 60, 30],
    }
    assert not [*kv.counters("pages").keys(), *kv.bucket("pages").partition_keys()]
    with dynamokv.join("127.0.0.1:0", partitions=4) as restored:
        backup.restore(restored, tmp_path / "backups")
        assert dict(restored.counters("pages").items()) == dict.fromkeys(PAGES, 500)
