"""The commands get, keys and export give the same answers for a backup as for its ring."""

from __future__ import annotations

import json
import pickle
from datetime import date

import pytest

import dynamokv
from dynamokv import backup, sort_key
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.bulk.snapshot import RingSnapshot, SnapshotLost
from dynamokv.cli import main
from dynamokv.testing import Ring
from tests.advice.following import said
from tests.import_export.test_exchange import without_positions


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    """The address of a ring, and the target that has its backup."""
    target = tmp_path_factory.mktemp("backups")
    with dynamokv.join(partitions=8, durability="os") as kv:
        kv.batch_put({"user:1": "Ada", "user:10": b"\xff", "both": 1})
        kv.atomic("").put("both", 2)
        kv.atomic("shop").put("stock", (7, date(2026, 1, 2)))
        kv.sets("shop").add("tags", "new")
        kv.counters("shop").incr("views", 3)
        LargeBucket(kv.atomic("cache")).put("page", "x" * (2 << 20))
        for number in (7, 8, 10):
            kv.bucket("orders").ordered("ada").put(sort_key(number, "a"), number)
        kv.atomic("orders").ordered("bob").put("first", 1)
        with dynamokv.connect(kv.address, serializer=pickle) as other:
            other.put("pickled", 1j)
            other.bucket("shop").put("pickled", 1j)
        for value in ("older", "newer"):
            kv.put("twins", value, context=dynamokv.REPLACE_NOTHING)
        backup.create(kv, target, share=1)
        yield kv.address, str(target)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("words", "status"),
    [
        ("get user:1", 0),
        ("get user:10", 0),
        ("get user:", 3),
        ("get both", 2),
        ("get both --atomic", 0),
        ("get pickled", 0),
        ("get pickled --bucket shop", 0),
        ("get stock --bucket shop", 0),
        ("get stock --bucket shop --ordinary", 3),
        ("get tags --bucket shop", 0),
        ("get views --bucket shop", 0),
        ("get page --bucket cache", 0),
        ("get 8,a --bucket orders --ordered ada --sort-key", 0),
        ("get first --bucket orders --ordered bob", 0),
        ("keys", 0),
        ("keys user:1", 0),
        ("keys --bucket shop", 0),
        ("keys --bucket shop --atomic --json", 0),
        ("keys --bucket shop --counters", 0),
        ("keys --bucket orders --partition-keys", 0),
        ("keys b --bucket orders --partition-keys --atomic", 0),
        ("keys --bucket orders --ordered ada --sort-key --start 8", 0),
        ("keys --bucket orders --ordered ada --sort-key --through 8", 0),
        ("keys --bucket orders --ordered ada --sort-key --stop 10 --reverse --limit 1", 0),
        ("export --bucket shop", 0),
        ("export --bucket cache --key page", 0),
        ("export --bucket orders --partition-key ada --prefix 8 --sort-key", 0),
        ("export --bucket typo", 2),
    ],
)
def test_a_backup_answers_as_its_ring(sources, capsys, words, status) -> None:
    command, *rest = words.split()
    printed = []
    for source in sources:
        assert main([command, source, *rest]) == status
        lines = without_positions(capsys.readouterr().out.encode()).splitlines()
        printed.append(lines if "--ordered" in rest else sorted(lines))
    assert printed[0] == printed[1]
    assert printed[0] or status


def test_get_says_that_a_key_has_siblings(sources, capsys) -> None:
    for source in sources:
        assert main(["get", source, "twins"]) == 0
        printed = capsys.readouterr()
        assert printed.out == "newer\n"
        assert "2 siblings" in printed.err
    assert main([said(printed.err, r"the command (\w+)"), source, "--key", "twins"]) == 0
    assert "older" in capsys.readouterr().out


def test_a_miss_names_the_options_that_find_keys(sources, capsys) -> None:
    assert main(["keys", sources[1], "--bucket", "orders"]) == 0
    assert "--bucket orders --atomic --ordered=bob" in capsys.readouterr().err
    assert main(["get", sources[1], "stock", "--bucket", "typo"]) == 3
    assert "--bucket cache --atomic" in capsys.readouterr().err


def test_an_option_of_the_other_source_is_refused(sources, capsys) -> None:
    ring, target = sources
    for words in (
        ["get", ring, "a", "--name", "20270101T000000Z"],
        ["keys", target, "--consistency", "all"],
        ["export", target, "--share", "1"],
    ):
        assert main(words) == 2
        assert f"{words[-2]} applies to" in capsys.readouterr().err


def test_an_older_backup_is_read_by_its_name_with_keys_that_have_expired(tmp_path, capsys) -> None:
    with Ring(1, partitions=4) as ring:
        ring[0].put("k", "old", ttl=60)
        name = backup.create(ring[0], tmp_path).name
        ring.advance(100)
        ring[0].put("k", "new")
        backup.create(ring[0], tmp_path)
    assert main(["get", str(tmp_path), "k"]) == 0
    assert main(["get", str(tmp_path), "k", "--name", name]) == 0
    out, err = capsys.readouterr()
    assert (out, name in err) == ("new\nold\n", True)
    assert main(["export", str(tmp_path), "--name", name]) == 0
    assert json.loads(capsys.readouterr().out)["value"] == "old"


def test_the_export_of_a_backup_without_a_snapshot_has_to_be_accepted(
    tmp_path, capsys, monkeypatch
) -> None:
    def refuse(*_) -> None:
        lost = SnapshotLost("a member does not answer")
        lost.is_final = True
        raise lost

    monkeypatch.setattr(RingSnapshot, "take", refuse)
    with Ring(1, partitions=4) as ring:
        ring[0].atomic("bank").batch_put({"ada": 100, "bob": -100})
        ring[0].bucket("plain").put("ada", 1)
        backup.create(ring[0], tmp_path, accept_no_snapshot=True)
    assert main(["export", str(tmp_path)]) == 5
    assert "--accept-no-snapshot" in capsys.readouterr().err
    assert main(["export", str(tmp_path), "--accept-no-snapshot"]) == 0
    assert main(["export", str(tmp_path), "--bucket", "plain"]) == 0
