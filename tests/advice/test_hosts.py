"""Advice on what only real members have: keys, ports, directories, and processes that share."""

from __future__ import annotations

import errno
import logging
import multiprocessing
import os
import pickle
import shutil
import signal
from contextlib import ExitStack
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from unittest.mock import patch

import pytest

import dynamokv
from dynamokv.api.for_adapters.host import member_of_host
from dynamokv.cli import main
from dynamokv.config import NodeConfig
from dynamokv.protocol.membership.joining import address_check
from dynamokv.runtime.shared.directory import SharedDirectory
from dynamokv.runtime.system import user_folder
from dynamokv.storage.lsm import space
from tests.advice.following import command_in, named, refusal, said
from tests.api.test_secrets import secret_file
from tests.cli.commands import start_member
from tests.runtime.startup.test_access import NOBODY, read_as_nobody
from tests.runtime.startup.test_own_address import on_host
from tests.support import needs
from tests.support.handles import runtime_of
from tests.support.ports import free_addresses
from tests.waiting import SECONDS, until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("without_settings")]

SECRET, OTHER = dynamokv.new_secret(), dynamokv.new_secret()


def serves(kv):
    with kv:
        kv.put("key", "tea")
        return kv.get("key") == "tea"


@pytest.mark.parametrize(
    ("member", "client"), [(SECRET, ()), (SECRET, OTHER), ((), OTHER)], ids=["none", "other", "one"]
)
def test_a_client_gets_in_with_the_secret_of_the_member(member, client):
    with dynamokv.join(secret=member, engine="memory") as kv:
        message = refusal(dynamokv.connect, [kv.address], secret=client)
        assert serves(dynamokv.connect([kv.address], **named(message, secret=member)))


def test_a_client_gets_in_once_it_is_in_the_named_file_and_has_it(tmp_path):
    lines = [f"member {dynamokv.public_key(SECRET)}", f"client {dynamokv.public_key(OTHER)}"]
    (file := tmp_path / "authorized").write_text("\n".join(lines))
    with dynamokv.join(secret=SECRET, authorized_keys=file, engine="memory") as kv:
        cure = named(refusal(dynamokv.connect, [kv.address], secret=OTHER), authorized_keys=file)
        assert serves(dynamokv.connect([kv.address], secret=OTHER, **cure))


def test_a_member_whose_key_was_revoked_serves_after_a_restart(tmp_path, caplog):
    file = secret_file(tmp_path / "secret", SECRET)
    with dynamokv.join(secret_file=file, engine="memory"):
        secret_file(file, OTHER)
        until(lambda: "restart the member with a valid secret" in caplog.text, "the advice")
    with dynamokv.join(secret_file=file, engine="memory") as kv:
        assert serves(dynamokv.connect([kv.address], secret=OTHER))


def test_an_open_member_refuses_strangers_with_the_named_setting(tmp_path, caplog, capsys):
    caplog.set_level(logging.INFO, "dynamokv")
    dynamokv.join(insecure=True).close()
    message = said(caplog.text, ".*has no secret.*")
    assert main(command_in(message)) == 0
    file = secret_file(tmp_path / "secret", capsys.readouterr().out.strip())
    with dynamokv.join(engine="memory", **named(message, secret_file=file)) as kv:
        assert "needs keys" in refusal(dynamokv.connect, [kv.address])


def test_hosts_see_the_same_keys_with_the_settings_that_a_lone_member_names(tmp_path):
    first, second = addresses = free_addresses(2)
    with dynamokv.join(first, data_dir=tmp_path / "a") as kv:
        kv.put("key", "tea")
        message = kv.status()["alone"]
    cure = named(message, seeds=addresses, secret_file=secret_file(tmp_path / "secret", SECRET))
    with (
        dynamokv.join(first, data_dir=tmp_path / "a", **cure) as kv,
        dynamokv.join(second, data_dir=tmp_path / "b", **cure) as other,
    ):
        assert (other.get("key"), kv.status()["alone"]) == ("tea", "")


def test_a_client_of_another_cluster_gets_in_with_the_named_name():
    with dynamokv.join(cluster="shop") as kv:
        message = refusal(dynamokv.connect, [kv.address])
        cure = named(message, cluster=said(message, r"this ring is '?(\w+)"))
        assert serves(dynamokv.connect([kv.address], **cure))


def test_a_newcomer_gets_its_place_once_the_named_setting_is_right():
    wrong, right = free_addresses(2)
    with dynamokv.join() as kv:
        message = refusal(dynamokv.join, right, advertise=wrong, seeds=[kv.address], timeout=1.5)
        assert serves(dynamokv.join(right, seeds=[kv.address], **named(message, advertise=right)))


def test_a_member_is_reached_once_the_named_setting_is_right(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(address_check, "UNREACHED_SECONDS", 0.1)
    old, new = free_addresses(2)
    with dynamokv.join(data_dir=tmp_path / "a") as kv:
        settings = {"seeds": [kv.address], "data_dir": tmp_path / "b"}
        dynamokv.join(old, **settings).close()
        caplog.clear()
        with dynamokv.join(new, advertise=old, **settings):
            until(lambda: "no other member has reached" in caplog.text, "the warning")
        with dynamokv.join(new, **named(caplog.text, advertise=new), **settings):
            until(lambda: kv.status()["healthy"], "both reach each other")
            kv.put("key", "tea", consistency="ALL")


def test_a_value_of_any_class_is_stored_with_the_named_setting():
    with dynamokv.join() as kv:
        cure = named(refusal(kv.put, "key", range(3)), serializer=pickle)
    with dynamokv.join(**cure) as kv:
        kv.put("key", range(3))
        assert kv.get("key") == range(3)


def test_each_named_setting_lets_processes_share(tmp_path):
    choices = {"data_dir": tmp_path, "address": free_addresses(1)[0]}
    assert named(refusal(dynamokv.join, shared=True), **choices) == choices
    for name, value in choices.items():
        with dynamokv.join(shared=True, **{name: value}) as kv:
            assert serves(dynamokv.join(shared="attach", **{name: value}))
            assert kv.get("key") == "tea"


def test_a_process_attaches_once_the_named_command_runs_the_member(tmp_path):
    settings = {"shared": "attach", "data_dir": tmp_path / "ring"}
    command, *options = command_in(refusal(dynamokv.join, **settings, timeout=0.1))
    assert command == "member"
    member = start_member(tmp_path, "127.0.0.1:0", *options, "--data-dir", "ring")
    try:
        assert serves(dynamokv.join(**settings))
    finally:
        member.stop(signal.SIGTERM)


def test_a_shell_with_other_settings_never_runs_the_member_with_the_named_one(tmp_path, caplog):
    with dynamokv.join(shared=True, data_dir=tmp_path):
        dynamokv.join(shared=True, data_dir=tmp_path, weight=2).close()
        shared = said(caplog.text, r"pass shared='(\w+)'")
        caplog.clear()
        assert serves(dynamokv.join(shared=shared, data_dir=tmp_path, weight=2))
        assert "once it runs the member" not in caplog.text


@pytest.mark.parametrize("trouble", ["no folder for it", "another /tmp"])
def test_the_socket_is_in_a_directory_of_the_named_length(trouble, tmp_path, monkeypatch):
    long = tmp_path / ("d" * 120)
    if trouble == "another /tmp":
        elsewhere = SharedDirectory(NodeConfig(data_dir=long))
        assert elsewhere.take()
        message = refusal(dynamokv.join, shared=True, data_dir=long, timeout=0.1)
        elsewhere.leave()
    monkeypatch.setattr(user_folder, "_check_private", denied)
    if trouble == "no folder for it":
        message = refusal(dynamokv.join, shared=True, data_dir=long)
    length = int(said(message, r"data_dir of at most (\d+) bytes"))
    with TemporaryDirectory(dir="/tmp") as short:
        folder = f"{os.path.realpath(short)}/".ljust(length, "d")
        with dynamokv.join(shared=True, data_dir=folder):
            assert serves(dynamokv.join(shared="attach", data_dir=folder))


def denied(*_, **__):
    raise PermissionError(errno.EACCES, "Permission denied")


def test_a_shared_member_needs_no_folder_of_its_user_with_the_named_setting(tmp_path, monkeypatch):
    monkeypatch.setattr(user_folder, "_check_private", denied)
    [address] = free_addresses(1)
    with TemporaryDirectory(dir="/tmp") as short:
        cure = named(refusal(dynamokv.join, address, shared=True), data_dir=short)
        assert serves(dynamokv.join(address, shared=True, **cure))


def test_a_second_member_starts_with_another_value_of_the_named_setting(tmp_path):
    member = start_member(tmp_path, "127.0.0.1:0", "--data-dir", "a")
    try:
        message = refusal(dynamokv.join, data_dir=tmp_path / "a")
        assert serves(dynamokv.join(**named(message, data_dir=tmp_path / "b")))
    finally:
        member.stop(signal.SIGTERM)


def test_a_member_command_serves_with_the_named_argument(tmp_path, capsys):
    assert main(["member"])
    said(capsys.readouterr().err, "the ADDRESS argument")
    start_member(tmp_path, "127.0.0.1:0").stop(signal.SIGTERM)


def test_a_member_command_finds_its_address_with_the_named_settings(tmp_path, capsys):
    """The error asked for seeds and a secret, also of one who had given both for loopback."""
    seed, file = "10.9.0.1:7401", secret_file(tmp_path / "secret", SECRET)
    assert main(["member", "--seeds", *free_addresses(1), "--secret-file", str(file)])
    said(capsys.readouterr().err, "a secret and seeds on the network")

    @on_host("10.9.0.1/24")
    def _():
        member = start_member(
            tmp_path, "--seeds", seed, "--secret-file", str(file), "--data-dir", "a"
        )
        member.stop(signal.SIGTERM)
        assert member.address == seed


def test_a_host_with_several_addresses_serves_at_the_one_in_the_named_setting(tmp_path):
    @on_host("10.9.0.1/24", "10.9.0.2/24")
    def _():
        settings = {"seeds": "10.9.0.1,10.9.0.2", "secret": SECRET, "expect_members": 1}
        settings["data_dir"] = tmp_path
        message = refusal(dynamokv.join, **settings)
        cure = named(message, address=said(message, r": (10\S+),"))
        assert serves(dynamokv.join(**settings, **cure))


@needs.linux
@needs.root
def test_another_user_gets_in_with_the_named_setting(tmp_path, caplog):
    url = f"dynamokv://{tmp_path}/ring"
    with dynamokv.from_url(url) as kv:
        kv.put("key", "tea")
        message = read_as_nobody(kv.address)
    with TemporaryDirectory(dir="/tmp") as folder:
        file = secret_file(Path(folder, "secret"), SECRET)
        for path in (folder, file):
            os.chown(path, NOBODY, -1)
        cure = named(message, secret_file=file)
        assert named(said(caplog.text, "refused a connection.*"), **cure)
        with dynamokv.from_url(url, **cure) as kv, patch.dict(os.environ):
            os.environ["DYNAMOKV_SECRET_FILE"] = str(file)
            assert read_as_nobody(kv.address) == "tea"


def test_a_command_is_served_once_the_application_runs_on_a_seed(tmp_path):
    seed, own = free_addresses(2)
    config = NodeConfig(address=own, seeds=(seed,), shared=True, data_dir=tmp_path)
    with member_of_host(config, 0.5) as command:
        named(refusal(command.get, "key"), seeds=None)
    with dynamokv.join(seed, seeds=[seed]):
        assert serves(member_of_host(config, SECONDS))


def test_the_workers_of_a_server_share_a_member_with_the_named_settings(tmp_path):
    def count_in_two_workers(**settings):
        def work(end):
            with ExitStack() as stack:
                try:
                    kv = stack.enter_context(dynamokv.join(server="gunicorn", **settings))
                    end.send(kv.atomic().incr("visits"))
                except dynamokv.ConfigError as error:
                    end.send(str(error))
                end.recv()

        pipes = [multiprocessing.Pipe() for _ in range(2)]
        fork, told = multiprocessing.get_context("fork"), []
        workers = [fork.Process(target=work, args=(there,)) for _, there in pipes]
        for worker, (here, _) in zip(workers, pipes, strict=True):
            worker.start()
            told.append(here.recv())
        for worker, (here, _) in zip(workers, pipes, strict=True):
            here.send("stop")
            worker.join(SECONDS)
        return told

    count, message = count_in_two_workers()
    cure = named(message, shared=True, data_dir=tmp_path)
    assert (count, count_in_two_workers(**cure)) == (1, [1, 2])


def test_a_process_that_wants_a_sync_gets_in_with_the_named_setting(tmp_path):
    """Its writes were acknowledged before they were on the disk, after one line in the log."""
    with dynamokv.join(shared=True, data_dir=tmp_path, durability="os"):
        message = refusal(dynamokv.join, shared=True, data_dir=tmp_path)
        for cure in named(message, durability="os"), named(message, shared="attach"):
            assert serves(dynamokv.join(**{"shared": True, **cure}, data_dir=tmp_path))


def test_a_full_member_takes_writes_with_more_of_the_named_setting(tmp_path, capsys):
    [address], value = free_addresses(1), Random(0).randbytes(200_000)
    with dynamokv.join(address, data_dir=tmp_path, data_bytes_max="8MiB") as kv:
        message = refusal(lambda: [kv.put(f"key {at}", value) for at in range(100)])
        until(lambda: kv.metrics()["storage_used_fraction"] >= 1, "it is full")
        assert main(["status", address]) == 0
    cure = named(said(capsys.readouterr().out, ".*is full, and refuses.*"), data_bytes_max="64MiB")
    assert named(message, **cure)
    with dynamokv.join(address, data_dir=tmp_path, **cure) as kv:
        kv.put("one more", value)


def test_a_shared_member_without_room_in_memory_has_it_with_the_named_setting(
    tmp_path, monkeypatch
):
    volume_of, value = space.volume_of, Random(0).randbytes(50_000)

    def with_little_memory(folder):
        return volume_of(folder) if folder.is_relative_to(tmp_path) else (4 << 20, 0)

    def fill(**settings):
        with dynamokv.join(free_addresses(1)[0], shared=True, request_timeout=2, **settings) as kv:
            for number in range(100):
                kv.put(f"page {number}", value)

    monkeypatch.setattr(space, "volume_of", with_little_memory)
    fill(**named(refusal(fill), data_dir=tmp_path))


def test_a_copy_of_a_living_member_runs_apart_with_the_named_settings(tmp_path):
    first, second = free_addresses(2)
    original = {"data_dir": tmp_path / "a", "seeds": [first], "secret": SECRET}
    with dynamokv.join(first, **original) as kv:
        kv.put("key", "live")
    copy = original | {"data_dir": shutil.copytree(tmp_path / "a", tmp_path / "copy")}
    with dynamokv.join(first, **original) as kv:
        cure = named(refusal(dynamokv.join, second, **copy), seeds=[second], secret=OTHER)
        with dynamokv.join(second, **copy | cure) as apart:
            assert apart.get("key") == "live"
            apart.put("key", "drill")
        assert kv.get("key") == "live"


def test_a_store_writes_a_checkpoint_with_the_named_setting(tmp_path):
    def checkpoint(**settings):
        with dynamokv.join(**settings) as kv:
            runtime_of(kv).committer.engine.checkpoint(tmp_path / "checkpoint")

    checkpoint(**named(refusal(checkpoint), data_dir=tmp_path / "ring"))
    assert any((tmp_path / "checkpoint").iterdir())


def test_a_member_behind_nat_serves_with_the_named_address_and_setting():
    @on_host("10.9.0.1/24")
    def _():
        outside = "10.9.0.2:7401"
        message = refusal(dynamokv.join, outside, secret=SECRET, engine="memory")
        bind, cure = said(message, r"NAT, bind (\S+)"), named(message, advertise=outside)
        assert serves(dynamokv.join(bind, secret=SECRET, engine="memory", **cure))


def test_a_member_of_another_ring_is_left_alone_with_other_seeds(tmp_path, caplog):
    settings = {"address": free_addresses(1)[0], "cluster": "blog", "data_dir": tmp_path}
    with dynamokv.join(cluster="shop") as shop:
        dynamokv.join(**settings).close()
        with dynamokv.join(seeds=[shop.address], **settings):
            until(lambda: "process of another ring" in caplog.text, "the complaint")
        cure = named(said(caplog.text, "process of another ring.*"), seeds=[settings["address"]])
        caplog.clear()
        assert serves(dynamokv.join(**cure, **settings))
        assert "another ring" not in caplog.text


def test_a_member_joins_with_the_number_of_partitions_that_its_refusal_names():
    with dynamokv.join(partitions=4) as kv:
        message = refusal(dynamokv.join, seeds=[kv.address], partitions=8)
        cure = named(message, partitions=int(said(message, r"is (\d+) in the ring")))
        assert serves(dynamokv.join(seeds=[kv.address], **cure))
