"""What `status --check` says, and that the command which it names brings a ring back."""

import re
import shlex
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.cli.check import check, with_reports
from dynamokv.cli.status_summary import summary
from dynamokv.contrib.prometheus import exposition
from dynamokv.contrib.wsgi import join_in_background
from dynamokv.errors import RECOVER_ADVICE
from dynamokv.runtime.reports.replication_factor import adds_extra_copies
from dynamokv.testing.ring import Ring
from tests.support.handles import runtime_of, session_of
from tests.support.ports import free_addresses
from tests.waiting import until


def checked(member):
    passes, lines = check(member.status(), member, [], [])
    return passes, "; ".join(lines)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("hosts", "n", "end"),
    [
        (1, 3, "interrupts the service"),
        (2, 3, "not if it crashes"),
        (3, 3, "one host can be spared"),
        (3, 1, "after it has left the ring"),
    ],
)
def test_a_whole_site_of_any_size_passes_and_is_told_what_a_stop_costs(hosts, n, end):
    with Ring(hosts, n=n) as ring:
        ring.advance(3)
        passes, said = checked(ring["n1"])
        assert passes
        assert "is well" in said
        assert (f"copies of each key: {hosts} (up to 3 " in said) == (hosts < n)
        assert said.endswith(end)


def test_it_waits_for_a_member_that_is_admitted_but_owns_nothing_yet():
    """It passed between the two ring records, so a deploy could go on during a join."""
    with Ring(3) as ring:
        ring.advance(3)
        status = ring["n1"].status() | {"replicas": 2, "lacks_copies": True}
        passes, lines = check(status, ring["n1"], [], [])
    assert not passes
    assert "its share" in lines[0]


def test_beside_a_dead_host_none_can_be_spared():
    with Ring(3) as ring:
        ring.crash("n3")
        ring.advance(3)
        passes, said = checked(kv := ring["n1"])
        assert not passes
        assert said.endswith("2 of 3 copies; no host can be spared now")
        assert b"dynamokv_write_copies 2.0" in exposition(kv.status(), kv.metrics())[1]


@pytest.mark.slow
def test_a_full_ring_does_not_claim_that_requests_succeed():
    with dynamokv.join(memory_bytes_max="1MiB", partitions=16) as kv:
        kv.put("key", bytes(1_048_500))
        assert re.search("reads succeed, but .* is full", checked(kv)[1])


def test_it_fails_on_a_host_whose_member_does_not_run(tmp_path, capsys):
    with dynamokv.join(partitions=8) as kv:
        words = ["status", "--check", f"dynamokv://{tmp_path}/ring?seeds={kv.address}"]
        assert main(words) == 0, "an operator's machine has no such directory"
        (tmp_path / "ring").mkdir()
        assert main(words) == 1
    said = capsys.readouterr().out.splitlines()[-1]
    assert said.startswith("ring 'dynamokv' fails the check: the member of this host does not run")


@pytest.mark.parametrize("form", ["{}", "dynamokv://{}"], ids=["addresses", "a client's URL"])
def test_it_fails_while_a_given_seed_has_not_joined(form, capsys):
    """It passed unless the URL also named a data directory."""
    with dynamokv.join(partitions=8) as kv:
        assert main(["status", "--check", form.format(kv.address)]) == 0
        assert main(["status", "--check", form.format(f"{kv.address},{free_addresses(1)[0]}")]) == 1
    assert "not all seeds" in capsys.readouterr().out


@pytest.fixture(scope="module")
def three():
    """A member of a sound ring of three, and the status of each other one by its id."""
    with Ring(3) as ring:
        ring.advance(3)
        yield ring[0], {it.node_id: it.status() for it in ring.nodes[1:]}


def seeing(status, node_id, **fields):
    members = status["members"]
    return {"members": members | {node_id: members[node_id] | fields}}


@pytest.mark.parametrize(
    ("change", "text"),
    [
        (lambda own, _: seeing(own, own["node_id"], in_doubt=True), "n2:1 is in doubt"),
        (lambda own, _: seeing(own, own["node_id"], full=True), "n2:1 refuses puts"),
        (lambda *_: {"healthy": False, "not_ready_because": "rot"}, "n2:1 is not well (rot)"),
        (lambda own, other: seeing(own, other, state="down"), "n2:1 reports that n3:1 is down"),
        (lambda own, other: seeing(own, other, state="slow"), ""),
    ],
    ids=["doubt", "full", "damage", "broken link", "slow"],
)
def test_what_another_member_says_in_its_own_status_counts(change, text, three):
    kv, reports = three
    (node_id, own), (other, _) = reports.items()
    status = with_reports(kv.status(), reports | {node_id: own | change(own, other)})
    passes, lines = check(status, kv, [], [])
    assert (passes, status["degraded"]) == (not text, bool(text))
    assert text in "; ".join(lines)


@pytest.mark.slow
def test_the_command_asks_each_member_for_its_own_status(monkeypatch, capsys):
    with (
        dynamokv.join(partitions=8) as kv,
        dynamokv.join(seeds=[kv.address], partitions=8) as other,
    ):
        words = ["status", "--check", kv.address]
        until(lambda: main(words) == 0, "the ring is whole")
        monkeypatch.setattr(runtime_of(other).core.fault_reports, "upkeep", lambda _: [])
        monkeypatch.setattr(runtime_of(other).background, "_failing", {"a job"})
        assert main(words) == 1
        assert f"{other.address} has a background job that fails" in capsys.readouterr().out


def test_the_seeds_of_the_members_count_too(three):
    kv, _ = three
    status = kv.status()
    status |= {"members": {kv.node_id: status["members"][kv.node_id]}, "seeds": []}
    assert check(status, kv, [], [])[0]
    assert not check(status | {"seeds": ["a:1", "b:1"]}, kv, [], [])[0]


def test_a_check_that_passes_does_not_begin_with_bad_news():
    with Ring(2) as ring:
        ring.advance(3)
        passes, lines = check(ring[0].status() | {"lacks_copies": True}, ring[0], [], [])
    assert (passes, lines[0]) == (True, "ring 'dynamokv' passes the check: 2 of 2 members are up")
    assert "2 of 3 copies" in lines[1]


@pytest.mark.slow
def test_a_raise_of_n_passes_but_a_member_that_joins_meanwhile_does_not():
    with Ring(5, partitions=8) as ring:
        ring.advance(3)
        kv, state = ring[0], ring[0].session.process.state
        reports = {it.node_id: it.status() for it in ring.nodes[1:]}
        record = replace(state.ring.record, n=5)
        everyone = tuple(record.region_of)
        swapped = (*record.owners[1][1:], min({*everyone} - {*record.owners[1]}))
        assert not adds_extra_copies(state.ring.record)
        assert not adds_extra_copies(record.begun({0: everyone, 1: swapped}))
        state.adopt(record.begun(dict.fromkeys(range(8), everyone)))
        status = kv.status()
        passes, lines = check(with_reports(status, reports), kv, [], [])
        assert (passes, status["adds_extra_copies"], status["degraded"]) == (True, True, False)
        assert lines[1] == "copies of each key: 3 (on the way to n=5)"
        assert "n=5; keys have 3 to 5 now" in "".join(summary(status | {"replicas_max": 5}, {}))
        reports[ring[4].node_id]["members"][ring[4].node_id]["joining"] = True
        assert not check(with_reports(status, reports), kv, [], [])[0]


@pytest.mark.slow
def test_a_ring_is_well_at_every_moment_of_a_raise_and_of_a_lowering():
    with Ring(5, partitions=32) as ring:
        ring.advance(3)
        kv, seen = ring[0], set()

        def has_reached(n):
            status = kv.status()
            joining = any(it["joining"] for it in status["members"].values())
            assert not any((status["degraded"], status["lacks_copies"], joining))
            if status["changes"]:
                seen.add((status["n"], status["adds_extra_copies"]))
            return status["replicas"] == status["replicas_max"] == n

        for n in (5, 3):
            with suppress(dynamokv.DynamoKVError):
                kv.change_n(n, timeout=0.01)  # the change goes on
            ring.cluster.run_until(partial(has_reached, n), 120, every=0.05)
        assert seen - {(3, False)} == {(5, True)}  # a lowering may end between two looks


def test_an_unset_url_is_named(capsys):
    assert main(["recover", "", "--accept-loss"]) != 0
    assert "variable" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("host", ["0", "empty"])
def test_the_printed_command_brings_the_ring_back(host, tmp_path, capsys, monkeypatch):
    """It is run on the host that is left, or on an empty one at the address of a lost member."""
    monkeypatch.setattr("dynamokv.cli.members.WATCH_SECONDS", 0.5)
    seeds = sorted(free_addresses(3))

    def url(name, number):
        query = f"address={seeds[number]}&seeds={','.join(seeds)}&partitions=8"
        return f"dynamokv://{tmp_path}/{name}?{query}"

    with ExitStack() as stack:
        kv, *lost = [stack.enter_context(in_background(url(at, at))) for at in range(3)]
        # A member that is closed before its join has returned would leave the ring in order.
        until(lambda: all(session_of(it).joining is None for it in lost), "all have joined")
        until(lambda: main(["status", "--check", url(0, 0)]) == 0, "the ring is whole")
        kv.put("key", "kept", consistency="ALL")
        for member in lost:
            member.close()
        empty = stack.enter_context(in_background(url("empty", 1)))
        ring = url(host, int(host == "empty"))

        def commands():
            assert main(["status", "--check", ring, "--timeout", "1"]) == 1
            return re.findall("`python -m dynamokv (.*?)`", "".join(capsys.readouterr()))

        capsys.readouterr()
        until(commands, "the check names a command")
        until(lambda: RECOVER_ADVICE in kv.status()["majority_lost"], "the status names it")
        with dynamokv.connect(seeds) as client:
            # A call that went to the empty host got no answer, so that recover waited for ever.
            assert all(client.plan()["of"] for _ in range(6))
        words = shlex.split(commands()[0])
        assert main(words) == 0
        assert f"without {seeds[1]}, {seeds[2]}" in capsys.readouterr().out
        assert kv.get("key") == "kept"
        until(lambda: session_of(empty).joining is None, "the empty host has joined")
        assert empty.get("key") == "kept"
        assert main(words) == 0
        assert "nothing was changed" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 3], ids=["of a lost member", "of no seed"])
def test_it_brings_back_a_last_host_that_has_another_address(at, tmp_path, monkeypatch):
    monkeypatch.setattr("dynamokv.cli.members.WATCH_SECONDS", 0.5)
    addresses = sorted(free_addresses(4))

    def url(name, number):
        query = f"address={addresses[number]}&seeds={','.join(addresses[:3])}&partitions=8"
        return f"dynamokv://{tmp_path}/{name}?{query}"

    with ExitStack() as stack:
        kv, *lost = [stack.enter_context(in_background(url(it, it))) for it in range(3)]
        until(lambda: all(session_of(it).joining is None for it in lost), "all have joined")
        until(lambda: main(["status", "--check", url(0, 0)]) == 0, "the ring is whole")
        kv.put("key", "kept", consistency="ALL")
    with in_background(url(0, at)) as kv:
        assert main(["recover", url(0, at), "--accept-loss", "--timeout", "20"]) == 0
        until(lambda: session_of(kv).joining is None, "the host serves")
        assert kv.get("key") == "kept"


def in_background(url):
    return join_in_background(url, startup_wait=0.01)


@pytest.mark.slow
def test_every_kind_of_call_names_the_command_once_the_outage_has_lasted():
    with Ring(3) as ring:
        client = ring.client()
        ring.crash("n2")
        ring.crash("n3")
        ring.advance(15)
        for kv in (ring["n1"], client):
            for call in (
                partial(kv.get, "key"),
                partial(kv.put, "key", 1),
                partial(kv.atomic("counters").incr, "key"),
                partial(kv.sets("carts").add, "key", 1),
                partial(kv.publish, "news", 1),
                partial(list, kv.keys()),
            ):
                with pytest.raises(dynamokv.QuorumError) as caught:
                    call()
                assert str(caught.value).count(RECOVER_ADVICE) == 1, call
