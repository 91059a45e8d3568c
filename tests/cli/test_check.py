"""What `status --check` says, and that the command which it names brings a ring back."""

import re
import shlex
from contextlib import ExitStack
from functools import partial

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.cli.check import check
from dynamokv.contrib.prometheus import exposition
from dynamokv.contrib.wsgi import join_in_background
from dynamokv.errors import RECOVER_ADVICE
from dynamokv.testing.ring import Ring
from tests.support.handles import session_of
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
    assert "its share" in lines[-2]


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
    assert "member of this host does not run" in capsys.readouterr().out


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
