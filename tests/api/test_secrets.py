"""A ring with keys, as its operator sees it: settings, files, refusals and rotation."""

from __future__ import annotations

import asyncio
import json
import logging
from pathlib import Path
from typing import Any

import pytest

import dynamokv
from dynamokv import AsyncNode, ConfigError, DistributedKVStore, NodeConfig
from tests.support.handles import runtime_of
from tests.support.ports import free_addresses
from tests.waiting import until, until_async

LOOPBACK = "127.0.0.1:0"


def secret_file(path: Path, *secrets: str) -> Path:
    """A file as people write it, replaced in one step as their editors do."""
    new = path.with_suffix(".new")
    new.touch(mode=0o600)
    new.write_text("# the ring's secret\n" + "".join(f"{secret}\n" for secret in secrets))
    return new.replace(path)


def test_the_secret_lets_in_and_shows_up_nowhere(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    secret = dynamokv.new_secret()
    with dynamokv.join(LOOPBACK, secret=secret, engine="memory") as kv:
        with dynamokv.connect([kv.address], secret=f" {secret.upper()}\n") as client:
            client.put("key", b"v" * 300_000)
            assert client.get("key") == kv.get("key")
            assert client.atomic("stock").incr("apples") == 1
        told = [repr(kv), repr(kv.config), json.dumps([kv.status(), kv.metrics()]), caplog.text]
        assert kv.status()["encrypted"]
    assert not any(secret.removeprefix("dynamokv-secret-") in text for text in told)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("member", "client", "says"),
    [
        (True, "other", "refuses the keys of this process"),
        (True, "none", "needs keys: pass its secret"),
        (False, "other", "has no keys, and this process has"),
    ],
)
def test_who_has_another_secret_is_told(member: bool, client: str, says: str) -> None:
    theirs = {"secret": dynamokv.new_secret()} if client == "other" else {}
    with dynamokv.join(
        LOOPBACK, secret=dynamokv.new_secret() if member else (), engine="memory"
    ) as kv:
        with pytest.raises(dynamokv.AuthenticationError, match=says):
            dynamokv.connect([kv.address], **theirs)
        with pytest.raises(dynamokv.AuthenticationError, match=says):
            dynamokv.join(LOOPBACK, seeds=[kv.address], engine="memory", **theirs)


@pytest.mark.slow
def test_channels_need_the_secret() -> None:
    secret = dynamokv.new_secret()
    with (
        dynamokv.join(LOOPBACK, secret=secret, engine="memory") as kv,
        dynamokv.connect([kv.address], secret=secret) as client,
        client.subscribe("news") as messages,
    ):
        stranger = dynamokv.from_url(f"dynamokv://{kv.address}")
        for call in (
            lambda: stranger.subscribe("news"),
            lambda: stranger.publish("news", "of a stranger"),
        ):
            with pytest.raises(dynamokv.AuthenticationError):
                call()
        stranger.close()
        client.publish("news", "with the secret")
        assert next(messages).value == "with the secret"
        assert kv.metrics()["subscriptions"] == 1


def test_settings_name_the_cure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    good = secret_file(tmp_path / "good", dynamokv.new_secret())
    opened = secret_file(tmp_path / "opened", dynamokv.new_secret())
    opened.chmod(0o644)
    word = secret_file(tmp_path / "word", "correct horse battery staple")
    empty = secret_file(tmp_path / "empty")
    unlisted = tmp_path / "unlisted"
    unlisted.write_text(f"member {dynamokv.public_key(dynamokv.new_secret())}\n")
    cases: list[tuple[dict[str, Any], str]] = [
        ({"secret": "hunter2"}, "^secret is not what 'python -m dynamokv keygen' prints"),
        ({"secret": str(good)}, "secret_file"),
        ({"secret": 7}, "keygen', not int"),
        ({"secret": ""}, "secret is empty"),
        ({"secret": []}, "secret is empty"),
        ({"secret_file": dynamokv.new_secret()}, "is a secret: pass it as secret"),
        ({"secret": dynamokv.new_secret(), "secret_file": good}, "remove one of them"),
        ({"secret_file": opened}, f"chmod 600 {opened}"),
        ({"secret_file": word}, "line 2 is not what"),
        ({"secret_file": empty}, "has 0 secrets"),
        ({"secret_file": tmp_path / "none"}, "No such file"),
        ({"secret_file": tmp_path}, "cannot be read"),
        ({"authorized_keys": unlisted}, "needs a secret of this process"),
        (
            {"secret_file": good, "authorized_keys": unlisted},
            "add the line 'member dynamokv-public-",
        ),
    ]
    for settings, says in cases:
        with pytest.raises(ConfigError, match=says) as caught:
            dynamokv.join(LOOPBACK, engine="memory", **settings).close()
        assert "hunter2" not in str(caught.value)
        assert "horse" not in str(caught.value)
    with pytest.raises(ConfigError, match=r"not 'dynamokv-secret-\.\.\.'$"):
        dynamokv.connect([dynamokv.new_secret()])
    monkeypatch.setenv("DYNAMOKV_SECRET_FILE", str(good))
    assert NodeConfig.load(secret=dynamokv.new_secret()).secret_file is None
    monkeypatch.setenv("DYNAMOKV_SECRET", "hunter2")
    with pytest.raises(ConfigError, match=r"^DYNAMOKV_SECRET: secret is not") as caught:
        NodeConfig.load()
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    "line", ["{}", ' "{}" ', "DYNAMOKV_SECRET={}", "export SECRET='{}'  # the ring", "{0}, {0}"]
)
def test_a_file_has_its_secret_in_many_ways(tmp_path: Path, line: str) -> None:
    secret = dynamokv.new_secret()
    file = tmp_path / "secret"
    file.touch(mode=0o600)
    file.write_text("\ufeff" + line.format(secret) + "\r\n")
    assert (
        dynamokv.public_key(file) == dynamokv.public_key(str(file)) == dynamokv.public_key(secret)
    )


def test_with_keys_a_member_may_be_reached_from_elsewhere() -> None:
    with pytest.raises(ConfigError, match="secret_file"):
        NodeConfig(address="0.0.0.0:7401", advertise="10.0.0.1:7401")
    config = NodeConfig(
        address="0.0.0.0:7401", advertise="10.0.0.1:7401", secret=dynamokv.new_secret()
    )
    assert not config.insecure


@pytest.mark.slow
def test_a_client_key_reads_and_writes_and_changes_no_members(tmp_path: Path) -> None:
    member, client, other = (
        secret_file(tmp_path / name, dynamokv.new_secret())
        for name in ("member", "client", "other")
    )
    keys = tmp_path / "authorized_keys"
    member_line = f"member {dynamokv.public_key(member)} the first\n"
    keys.write_text(member_line + f"client {dynamokv.public_key(client)} the shop\n")
    with dynamokv.join(LOOPBACK, secret_file=member, authorized_keys=keys, engine="memory") as kv:
        shop = {"secret_file": client, "authorized_keys": keys}
        with dynamokv.connect([kv.address], **shop) as shopper:
            shopper.put("key", 1)
            assert shopper.status()["healthy"]
            assert list(shopper.keys()) == ["key"]
            with pytest.raises(dynamokv.ChangeRefused, match="a client key may not"):
                shopper.plan()
            with pytest.raises(ConfigError, match="does not name this member"):
                dynamokv.join(LOOPBACK, seeds=[kv.address], engine="memory", **shop)
            with pytest.raises(dynamokv.AuthenticationError, match="authorized_keys do not list"):
                dynamokv.connect([kv.address], secret_file=other, authorized_keys=keys)
            keys.write_text(member_line)
            until(lambda: not _works(shopper), "the key is revoked")
            assert kv.get("key") == 1


def _works(kv: dynamokv.Client) -> bool:
    try:
        kv.get("key", timeout=0.2)
    except dynamokv.DynamoKVError:
        return False
    return True


@pytest.mark.slow
def test_a_list_that_cannot_be_read_any_more_changes_nothing(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    secret = dynamokv.new_secret()
    file = secret_file(tmp_path / "secret", secret)
    with dynamokv.join(LOOPBACK, secret_file=file, engine="memory") as kv:
        file.write_text("rubbish")
        until(lambda: "the keys stay as they are" in caplog.text, "the log says so")
        assert "is not what" in kv.status()["keys_error"]
        assert kv.status()["healthy"]
        with dynamokv.connect([kv.address], secret=secret) as client:
            client.put("key", 1)
    assert caplog.text.count("the keys stay as they are") == 1


async def rotated_under_writes(folder: Path) -> int:
    """How many writes were acknowledged while the secret was replaced; any error is raised."""
    old, new = dynamokv.new_secret(), dynamokv.new_secret()
    file = secret_file(folder / "secret", old)
    seeds: list[str] = []

    def member(number: int, address: str = LOOPBACK) -> AsyncNode:
        folder_of = folder / str(number)
        return AsyncNode(address, data_dir=folder_of, seeds=seeds, partitions=16, secret_file=file)

    members: list[AsyncNode] = []
    for number in range(3):
        members.append(await member(number).start())
        seeds.append(members[-1].address)
    done = 0
    closing = asyncio.Event()

    async def write(client: DistributedKVStore, number: int) -> None:
        nonlocal done
        while not closing.is_set():
            await client.put(f"key {number}", done)
            done += 1

    async def goes_on() -> None:
        before = done
        await until_async(lambda: done > before + 100, "the client writes")

    def admitted(count: int) -> bool:
        rings = [runtime_of(one).transport.keyring for one in (*members, client)]
        return all(ring is not None and len(ring.roles) == count for ring in rings)

    client = DistributedKVStore(nodes=seeds, secret_file=file)
    async with client, asyncio.TaskGroup() as writers:
        for number in range(8):
            writers.create_task(write(client, number))
        await goes_on()
        secret_file(file, old, new)
        await until_async(lambda: admitted(2), "all admit both")
        secret_file(file, new, old)
        for number in range(3):
            await members[number].aclose()
            members[number] = await member(number, seeds[number]).start()
            await goes_on()
        secret_file(file, new)
        await until_async(lambda: admitted(1), "all admit the new one only")
        await goes_on()
        closing.set()
    with pytest.raises(dynamokv.AuthenticationError):
        await DistributedKVStore(nodes=seeds, secret=old).start()
    for each in members:
        await each.aclose()
    return done


@pytest.mark.slow
def test_a_secret_is_replaced_without_a_failed_call(tmp_path: Path) -> None:
    assert asyncio.run(rotated_under_writes(tmp_path)) > 500


@pytest.mark.slow
def test_a_member_restarts_beside_a_seed_with_another_secret(tmp_path) -> None:
    """That address had gone to another site, whose refusal ended the start."""
    ours, theirs = dynamokv.new_secret(), dynamokv.new_secret()
    settings = {"data_dir": tmp_path, "secret": ours}
    [address] = free_addresses(1)
    with dynamokv.join(address, **settings) as kv:
        kv.put("key", 1)
    with dynamokv.join("127.0.0.1:0", secret=theirs, engine="memory") as stranger:
        seeds = [stranger.address, address]
        with dynamokv.join(address, seeds=seeds, **settings) as kv:
            assert kv.get("key") == 1
