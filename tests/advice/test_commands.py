"""Advice that only the command line gives."""

from __future__ import annotations

import json
import shlex

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.testing.ring import Ring
from tests.advice.following import said
from tests.advice.simulated import run
from tests.cli.test_watch import lines_of

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("without_settings")]


@pytest.fixture
def told(capsys):
    """What the commands have printed since it was last asked."""
    return lambda: "".join(capsys.readouterr())


@pytest.fixture
def ring():
    with Ring(1, partitions=4) as ring:
        yield ring


def test_the_command_that_get_names_lists_all_siblings(ring, told):
    for value in ("tea", "milk"):
        ring[0].put("cart", value, context=dynamokv.REPLACE_NOTHING)
    assert run(ring, ["get", ring[0].address, "cart"]) == 0
    assert run(ring, [said(told(), r"the command (\w+)"), ring[0].address, "cart"]) == 0
    assert told().count(" bytes ") == 2


def test_the_command_that_watch_names_lists_all_siblings(told):
    with dynamokv.join() as kv:
        for value in ("tea", "milk"):
            kv.put("cart", value, context=dynamokv.REPLACE_NOTHING)
        with lines_of(kv.address, "cart") as lines:
            next(lines)
        assert main([said(told(), r"the command (\w+)"), kv.address, "cart"]) == 0
        assert told().count(" bytes ") == 2


def test_the_command_that_status_names_counts_the_keys_with_siblings(told):
    with dynamokv.join(sibling_cap=2) as kv:
        with pytest.raises(dynamokv.TooManySiblings):
            [kv.put("cart", it, context=dynamokv.REPLACE_NOTHING) for it in range(3)]
        assert main(["status", kv.address]) == 0
        assert main([said(told(), r"`(\w+)` counts keys"), kv.address, "--json"]) == 0
        assert '"keys_with_siblings": 1' in told()


def test_an_index_can_be_queried_after_the_named_command(ring, told):
    where, address = ["--bucket", "users"], ring[0].address
    ring[0].atomic("users")["ada"] = {"city": "a"}
    assert run(ring, query := ["query", address, "city", "a", *where])
    words = said(told(), "the command `(.*)`").replace("RING", address).split()
    assert run(ring, [*words, "city", "--field", "city", *where]) == run(ring, query) == 0
    assert "ada" in told()


def test_an_index_covers_the_keys_that_the_named_command_has_written(ring, told, tmp_path):
    (file := tmp_path / "users.jsonl").write_text(json.dumps({"key": "a", "value": {"city": "b"}}))
    where, address = ["--bucket", "users"], ring[0].address
    assert run(ring, ["import", address, str(file), *where]) == 0
    assert run(ring, ["index", address, "create", "city", "--field", "city", *where]) == 0
    words = shlex.split(said(told(), "as in `(.*?)`"))
    assert run(ring, [*words, address, str(file), *where]) == 0
    assert ring[0].atomic("users").check_index("city").items == 1


@pytest.mark.parametrize("setting", ["nodes", "seeds"])
def test_a_command_finds_its_ring_by_each_named_setting(setting, told, monkeypatch):
    with dynamokv.join() as kv:
        assert main(["status"])
        monkeypatch.setenv(f"DYNAMOKV_{said(told(), setting).upper()}", kv.address)
        assert main(["status"]) == 0


def test_a_misplaced_secret_works_in_both_named_places(told, tmp_path):
    (file := tmp_path / "secret").touch(0o600)
    file.write_text(secret := dynamokv.new_secret())
    with dynamokv.join(secret=secret, engine="memory") as kv:
        assert main(["status", kv.address, "--cluster", secret])
        assert main(["status", kv.address, said(told(), r"file of (--[\w-]+)"), str(file)]) == 0
        assert main(["status", f"dynamokv://{kv.address}?secret={secret}"]) == 0
