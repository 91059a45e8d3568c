"""What a newcomer tries first either works, or says what to do."""

import asyncio
import errno
import fcntl
import io
import os
import sys

import pytest
import zmq

import dynamokv
from dynamokv import ConfigError, Consistency, DataDirLocked, UsageError, backup
from dynamokv.cli import main
from dynamokv.testing import Ring


@pytest.fixture
def alone():
    with Ring(1) as ring:
        yield ring[0]


def test_a_number_of_replicas_may_be_text():
    assert Consistency.parse("3") == 3
    for wrong in ("0", "255", "-1", "²", ""):
        with pytest.raises(UsageError, match="consistency"):
            Consistency.parse(wrong)


def test_the_configured_level_has_a_name_and_fits_a_call(alone):
    assert "QUORUM" in repr(alone.config)
    assert alone.get("k", consistency=alone.config.consistency) is None


def test_a_bucket_shows_its_resolver(alone):
    assert repr(alone.bucket("b", resolver="union")) == "<Bucket 'b', resolver=union>"


@pytest.mark.parametrize("key", ["cart", "user:42"])
def test_remove_of_a_key_points_to_delete(alone, key):
    with pytest.raises(dynamokv.DynamoKVError, match="delete"):
        alone.remove(key)


@pytest.mark.parametrize("file", ["out.jsonl", io.StringIO()])
def test_an_export_needs_a_binary_file(alone, file):
    with pytest.raises(UsageError, match="'wb'"):
        backup.export_to(alone, file)


@pytest.mark.slow
@pytest.mark.parametrize(
    "join", [dynamokv.join, lambda **settings: asyncio.run(dynamokv.join_async(**settings))]
)
def test_a_second_join_names_this_process_in_a_short_traceback(join, tmp_path):
    with dynamokv.join(data_dir=tmp_path), pytest.raises(DataDirLocked) as caught:
        join(data_dir=tmp_path)
    assert "this process" in str(caught.value)
    assert caught.value.__cause__ is None
    assert len(caught.traceback) < 10


def test_the_same_pid_in_another_container_is_not_this_process(tmp_path):
    dynamokv.DirectoryLock(tmp_path).release()
    with (tmp_path / "LOCK").open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        with pytest.raises(DataDirLocked, match=f"process {os.getpid()};"):
            dynamokv.DirectoryLock(tmp_path)


@pytest.mark.parametrize("number", [errno.ENODEV, errno.EADDRNOTAVAIL])
def test_an_address_of_another_machine_is_explained(number, monkeypatch):
    def refuse(*_):
        raise zmq.ZMQError(number)

    monkeypatch.setattr("dynamokv.transport.zeromq._bind", refuse)
    with pytest.raises(ConfigError, match="address of this machine"):
        dynamokv.join()


@pytest.mark.slow
def test_the_command_finds_an_engine_in_the_working_directory(tmp_path, monkeypatch, capsys):
    (tmp_path / "local_engine.py").write_text("raise RuntimeError('it was found')")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [it for it in sys.path if it])
    assert main(["member", "--engine", "local_engine.Lite"])
    assert "it was found" in capsys.readouterr().err
