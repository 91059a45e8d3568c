"""`dynamokv status` shows the member at the given address, with hints, trees and horizons.

- Any member answered the command, so the view of one particular member could not be seen.
- The command showed nothing of hints, Merkle trees and horizons, although `status()` has them.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import nullcontext
from types import SimpleNamespace, UnionType
from typing import Any, is_typeddict

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.cli.status import status_of
from dynamokv.cli.status_summary import summary
from dynamokv.wire.status import Status, StatusOfChange, StatusOfMember
from tests.support.ports import free_addresses
from tests.waiting import until

HERE, THERE = "127.0.0.1:1", "127.0.0.1:2"


@pytest.fixture(autouse=True)
def _no_pause_between_readings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynamokv.cli.status.LOAD_SECONDS", 0.001)
    monkeypatch.setattr("dynamokv.cli.status._unready_indexes", lambda _: ())  # stubs have no ring
    monkeypatch.setattr("dynamokv.cli.status.read_feeds", lambda _: ([], []))


@pytest.fixture(scope="module")
def ring() -> Iterator[list[dynamokv.Node]]:
    with dynamokv.join("127.0.0.1:0") as first:
        seeds = [first.address]
        with (
            dynamokv.join("127.0.0.1:0", seeds=seeds) as second,
            dynamokv.join("127.0.0.1:0", seeds=seeds) as third,
        ):
            yield [first, second, third]


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("number", range(3))
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_the_member_at_the_address_answers(
    ring: list[dynamokv.Node], number: int, host: str, capsys: pytest.CaptureFixture[str]
) -> None:
    address = ring[number].address.replace("127.0.0.1", host)
    for _ in range(3):
        assert main(["status", "--json", address]) == 0
        assert json.loads(capsys.readouterr().out)["status"]["node_id"] == ring[number].node_id


def blank(kind: Any) -> Any:
    """The empty value of a type in ``status()``."""
    if is_typeddict(kind):
        return {name: blank(its) for name, its in kind.__annotations__.items()}
    return None if isinstance(kind, UnionType) else kind()


class FirstMemberOnly(dynamokv.Client):
    """A client of two members, of which only the first one answers."""

    def __init__(self) -> None:
        pass

    def status(self) -> dict[str, object]:
        members = {"11": {"address": HERE, "refused": ""}, "22": {"address": THERE, "refused": ""}}
        return {"node_id": "11", "members": members, "regions": {}}


def test_a_member_that_does_not_answer_is_named() -> None:
    with pytest.raises(dynamokv.JoinTimeout, match=f"no answer from {THERE} .* ask {HERE}"):
        status_of(FirstMemberOnly(), [THERE], 0.05)
    assert status_of(FirstMemberOnly(), [THERE, HERE], 0.05)["node_id"] == "11"


def test_any_member_answers_for_an_unknown_address() -> None:
    """A member may bind another address than the one that it advertises."""
    assert status_of(FirstMemberOnly(), ["127.0.0.1:3"], 0.0)["node_id"] == "11"


ONE, OTHER = "11" * 16, "22" * 16
CHANGE = blank(StatusOfChange) | {
    "change": "leaving",
    "partitions": 40,
    "rows": 12000,
    "blocked_by": "waits for a:2",
}

LEASES = {
    "local_share": 0.9,
    "held_from": [OTHER],
    "mean_wait": 0.004,
    "why_not": "a:3 is down",
    "without": [],
    "settled_share": 1.0,
    "why_no_loans": "",
    **dict.fromkeys(
        ["unsettled_keys", "borrowers", "paused_borrowers", "lent_keys", "borrowed_keys"], 0
    ),
}


class OneMemberDown:
    """A client of two members, one of which is down."""

    def status(self) -> dict[str, Any]:
        member = blank(StatusOfMember) | {
            "address": "a:1",
            "membership": "up",
            "state": "up",
            "durable": True,
        }
        return blank(Status) | {
            "node_id": ONE,
            "cluster": "ring",
            "cluster_id": "c" * 32,
            "state": "serving",
            "healthy": True,
            "epoch": 3,
            "n": 2,
            "replicas": 2,
            "replicas_max": 2,
            "write_copies": 2,
            "partitions": 512,
            "members": {ONE: member, OTHER: {**member, "address": "a:2", "state": "down"}},
            "hints": {OTHER: {"keys": 17, "bytes": 3072, "oldest_seconds": 90.0}},
            "changes": {OTHER: CHANGE},
        }

    def ring(self) -> dict[str, Any]:
        return {"owned": {ONE: 512, OTHER: 512}}

    def metrics(self) -> dict[str, Any]:
        return {
            "node_id": ONE,
            "version": "1.2.3",
            "counters": {"lease_waits": 7},
            "read_leases": LEASES,
            "read_latency_p99": 0.0,
            "write_latency_p99": 0.002,
            "cache_hit_rate": 0.5,
            "storage_used": 1 << 20,
            "replication_lag": 0.001,
            "hinted_keys": 17,
            "hinted_bytes": 3072,
            "trees": {"known": 300, "unknown": 41, "compared_ago": None},
            "horizons": {"partitions": 12, "lowest_ago": 7200.0, "passing": 5},
        }


def test_hints_trees_and_horizons_are_shown(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(dynamokv, "connect", lambda *_, **__: nullcontext(OneMemberDown()))
    assert main(["status", "--all", "a:1"]) == 0
    lines = capsys.readouterr().out.splitlines()
    at = next(at for at, line in enumerate(lines) if "hints for others" in line)
    headings, row, *_, hints, change, _ = lines[at:]
    expected = {
        "member": "11111111",
        "hints for others": "17",
        "in bytes": "3.0 KiB",
        "trees": "300 of 341",
        "compared": "-",
        "horizons": "12 of 341",
        "oldest": "2.0 h ago",
        "rows to forget": "5",
    }
    for heading, cell in expected.items():
        assert row[headings.index(heading) :].startswith(cell)
    assert hints == "a:1 keeps 17 hints for a:2, 1.5 min old"
    assert change == "a:2 is leaving: 40 partitions left, about 12,000 rows; waits for a:2"


def test_read_leases_are_shown(monkeypatch, capsys) -> None:
    client, expected = OneMemberDown(), "11111111 90% 1 4.000 ms 7 a:3 is down"
    monkeypatch.setattr(dynamokv, "connect", lambda *_, **__: nullcontext(client))
    assert main(["status", "--all", "a:1"]) == 0
    assert expected in [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]


def test_it_starts_with_what_a_newcomer_asks(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(dynamokv, "connect", lambda *_, **__: nullcontext(OneMemberDown()))
    assert main(["status", "a:1"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "ring 'ring' is degraded: 1 of 2 members are up"
    assert lines.pop(1) == "requests succeed, but a:2 is down"
    assert [" ".join(line.split()) for line in lines[2:-4]] == [
        "member address state version share data requests/s read p99 write p99",
        "11111111 a:1 up 1.2.3 50% 1.0 MiB 0 - 2.000 ms",
        "22222222 a:2 down - 50% - - - -",
        "",
        "hints 17 waiting, 0 delivered, 0 dropped",
        "repair 0 read repairs; anti-entropy: 0 rows, first full round under way",
        "siblings 0 puts refused for too many; `buckets` counts keys with siblings",
        "disks 1.0 MiB stored",
        "copies n=2",
        "(sums of only 1 of 2 members)",
    ]
    assert lines[-2].startswith("a:2 is leaving")


@pytest.mark.parametrize(("later", "rate"), [(160, "30"), (5, "-")], ids=["busy", "restarted"])
def test_load_is_the_difference_of_two_readings(later, rate, monkeypatch, capsys) -> None:
    client, clock = OneMemberDown(), SimpleNamespace(monotonic=lambda: 0)
    clock.sleep = lambda _: setattr(clock, "monotonic", lambda: 2)
    readings = (OneMemberDown().metrics() | {"requests": total} for total in (100, later))
    monkeypatch.setattr(client, "metrics", readings.__next__)
    monkeypatch.setattr("dynamokv.cli.status.time", clock)
    monkeypatch.setattr(dynamokv, "connect", lambda *_, **__: nullcontext(client))
    assert main(["status", "a:1"]) == 0
    assert f"1.0 MiB  {rate} " in capsys.readouterr().out


def test_the_summary_adds_up_members_and_shows_caches_and_leases_once_used() -> None:
    status = OneMemberDown().status() | {"eviction_bound": 1 << 30}
    counters = {"evicted": 4, "local_reads": 3, "local_read_misses": 1, "read_repairs": 1}
    one = OneMemberDown().metrics() | {"counters": counters, "trees": {"compared_ago": 5}}
    other = one | {"storage_used_fraction": 0.8, "trees": {"compared_ago": 9}}
    assert summary(status, {ONE: one, OTHER: other})[1:] == [
        "repair    2 read repairs; anti-entropy: 0 rows, replicas compared 9.0 s ago",
        "siblings  0 puts refused for too many; `buckets` counts keys with siblings",
        "disks     2.0 MiB stored; the fullest member is a:2, at 80%",
        "copies    n=2",
        "cache     8 entries evicted; a:1 evicts near 1.0 GiB",
        "leases    75% of reads were local",
    ]


@pytest.mark.slow
def test_a_full_member_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    with dynamokv.join(memory_bytes_max="1MiB", partitions=16) as kv:
        for is_full in (False, True):
            kv.put("key", bytes(1_048_500 if is_full else 1))
            assert main(["status", kv.address]) == 0
            shown = capsys.readouterr().out
            assert (f"{kv.address} is full, and" in shown) == is_full
            assert ("its disk); or run more than 3 members" in shown) == is_full
            assert "in memory only" in shown
            assert "evicts near" not in shown


@pytest.mark.slow
def test_check_says_in_a_line_whether_the_ring_is_healthy(tmp_path, capsys) -> None:
    """The URL works on a host that runs the member, and on any other."""

    def check(url: str) -> tuple[int, str]:
        code = main(["status", "--check", url, "--timeout", "60"])
        [line] = capsys.readouterr().out.splitlines()
        return code, line

    with dynamokv.from_url(f"dynamokv://{tmp_path}/a") as first:
        code, line = check(f"dynamokv://{first.start().config.data_dir}")
        assert (code, "ring of its own" in line) == (0, True)
        url = f"dynamokv://{tmp_path}/b?seeds={first.address}"
        with dynamokv.from_url(url) as second:
            address = second.start().address
            well = "ring 'dynamokv' is well: 2 of 2 members are up"
            until(lambda: check(url)[0] == 0, "both are up")
            assert check(url)[1].startswith(well)
        until(lambda: f"{address} " in check(url)[1], "the second is down")
        assert check(url)[0] == 1
    assert main(["status", "--check", url, "--timeout", "0.05"]) == 1
    assert "no member answered" in capsys.readouterr().err


def test_check_fails_while_another_member_has_hints(monkeypatch, capsys) -> None:
    """It passed as soon as a split had healed, while a sloppy write had a single copy."""
    metrics = {"other": {"hinted_keys": 7}}
    monkeypatch.setattr("dynamokv.cli.status.metrics_of_members", lambda *_: metrics)
    with dynamokv.join() as kv:
        assert main(["status", "--check", kv.address]) == 1
    assert "7 hints" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("has_secret", [False, True])
def test_a_directory_shows_the_peers_or_says_what_it_needs(has_secret, tmp_path, capsys) -> None:
    """A live peer had dashes, and its hints were not checked, because a directory has no seeds."""
    assert main(["keygen"]) == 0
    (secret := tmp_path / "secret").touch(0o600)
    secret.write_text(capsys.readouterr().out)
    settings: dict[str, Any] = {"cluster": "shop", "secret_file": secret if has_secret else None}
    with (
        dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "a", shared=True, **settings) as kv,
        dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "b", seeds=[kv.address], **settings) as b,
    ):
        words = ["status", str(tmp_path / "a")]
        until(lambda: main([*words, "--check"]) == 0, "the ring is whole")
        assert ("only 1 of 2 members were checked" in capsys.readouterr().err) == has_secret
        if has_secret:
            assert main(words) == 0
            [notice] = [it for it in capsys.readouterr().out.splitlines() if "--secret-file" in it]
            assert b.address in notice
            words += ["--secret-file", str(secret)]
        assert main(words) == 0
        lines = capsys.readouterr().out.splitlines()
        [row] = [line for line in lines if b.address in line and line.startswith(b.node_id[:8])]
        assert dynamokv.__version__ in row
        assert not any("no figures" in line for line in lines)


def test_check_fails_while_data_moves(monkeypatch, capsys) -> None:
    with dynamokv.join() as kv:
        change = CHANGE | {"change": "joining", "partitions": 3, "rows": None, "blocked_by": ""}
        status = kv.status() | {"changes": {kv.node_id: change}}
        monkeypatch.setattr("dynamokv.cli.status.status_of", lambda *_: status)
        assert main(["status", "--check", kv.address]) == 1
    assert "is joining" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("host", ["first", "other"])
def test_check_fails_until_the_seeds_have_joined(host, tmp_path, capsys) -> None:
    """It passed on a host whose member does not run, for example because the ring refuses it."""
    seeds = sorted(free_addresses(2))
    query = f"address={seeds[0]}&seeds={','.join(seeds)}&expect_members=1"
    with dynamokv.from_url(f"dynamokv://{tmp_path}/first?{query}") as kv:
        kv.start()
        url = f"dynamokv://{tmp_path}/{host}?{query}"
        assert main(["status", "--check", url, "--timeout", "60"]) == 1
    assert "not all seeds" in capsys.readouterr().out


@pytest.mark.slow
def test_the_url_of_a_host_shows_every_version(ring, tmp_path, monkeypatch, capsys) -> None:
    """Attached to the member of its host, the command showed `-` for all others."""
    url = f"dynamokv://{tmp_path}/host?address={free_addresses(1)[0]}&seeds={ring[0].address}"
    with dynamokv.from_url(url) as kv:
        kv.start()
        assert main(["status", url, "--timeout", "60"]) == 0
        table, _, way_back = capsys.readouterr().out.partition("rollback to")
        assert table.count(dynamokv.__version__) == 4
        assert way_back.endswith(f"{dynamokv.__version__} (matters only after an upgrade)\n")

        def serving(store, *_, **__):
            raise dynamokv.ConfigError(f"figures of {len(store.metrics()['members'])} members")

        monkeypatch.setattr("dynamokv.cli.status.serving", serving)
        main(["page", url])
        assert "figures of 4 members" in capsys.readouterr().err

        def silent(**_):
            raise dynamokv.JoinTimeout("no seed answers")

        monkeypatch.setattr(dynamokv, "connect", silent)
        assert main(["status", url, "--timeout", "60"]) == 0
        shown = capsys.readouterr()
        assert shown.out.partition("rollback to")[0].count(dynamokv.__version__) == 1
        assert "no seed answers" in shown.err
        kv.leave()


class OneMemberSilent(OneMemberDown):
    """The ring lists both members as up. The second one answers only the request ``answers``."""

    config = dynamokv.ClientConfig(nodes=("a:1",))

    def __init__(self, answers: int | None) -> None:
        self.answers, self.asked = answers, 0

    def status(self) -> dict[str, Any]:
        status = super().status() | {"hints": {}, "changes": {}}
        status["members"][OTHER]["state"] = "up"
        return status | {"node_id": OTHER if self.asked == self.answers else ONE}

    def metrics(self) -> dict[str, Any]:
        self.asked += 1
        node_id = OTHER if self.asked == self.answers else ONE
        return super().metrics() | {"node_id": node_id, "hinted_keys": 0}


@pytest.fixture
def seeds_are_members(monkeypatch) -> None:
    internals = SimpleNamespace(seeds_were_removed=lambda: False)
    monkeypatch.setattr("dynamokv.cli.check.Internals", lambda _: internals)


@pytest.mark.usefixtures("seeds_are_members")
@pytest.mark.parametrize(("words", "code"), [(["--check"], 1), ([], 0), (["--all"], 0)])
def test_a_silent_member_is_named_before_the_ring_lists_it_as_down(
    words, code, monkeypatch, capsys
) -> None:
    """Just after a member was cut off, the ring was called well, and a host could be spared."""
    monkeypatch.setattr(dynamokv, "connect", lambda *_, **__: nullcontext(OneMemberSilent(None)))
    assert main(["status", "a:1", "--timeout", "0.02", *words]) == code
    shown = capsys.readouterr().out
    assert "a:2 did not answer" in shown
    assert "degraded" in shown


@pytest.mark.usefixtures("seeds_are_members")
def test_check_waits_for_a_late_member(monkeypatch, capsys) -> None:
    monkeypatch.setattr(dynamokv, "connect", lambda *_, **__: nullcontext(OneMemberSilent(7)))
    assert main(["status", "a:1", "--timeout", "60", "--check"]) == 0
    assert not capsys.readouterr().err


@pytest.mark.slow
def test_members_of_other_zones_are_asked(monkeypatch, capsys) -> None:
    """A client with a zone asked only the members there, so the others' hints went unchecked."""
    monkeypatch.setenv("DYNAMOKV_ZONE", "a")
    with (
        dynamokv.join("127.0.0.1:0", zone="a") as kv,
        dynamokv.join("127.0.0.1:0", zone="b", seeds=[kv.address]),
    ):
        assert main(["status", "--json", kv.address]) == 0
        assert len(json.loads(capsys.readouterr().out)["metrics"]) == 2
