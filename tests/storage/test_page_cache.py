"""A thread that may not wait gets cached bytes or ``WouldBlock``, on every kind of system."""

import errno
import os

import pytest

from dynamokv.ports import WouldBlock
from dynamokv.storage import files
from dynamokv.storage.page_cache import this_thread


@pytest.fixture
def opened(tmp_path, monkeypatch):
    def open_file(*, in_memory=False):
        (tmp_path / "table").write_bytes(b"0123456789")
        monkeypatch.setattr(files, "_is_in_memory", lambda _: in_memory)
        file = files.RealFiles().open_read(tmp_path / "table")
        monkeypatch.setattr(this_thread, "may_wait", False)
        return file

    return open_file


def test_cached_bytes_are_read_and_a_part_of_them_is_a_miss(opened, monkeypatch):
    monkeypatch.setattr(os, "RWF_NOWAIT", 0, raising=False)
    file = opened()
    assert file.read_at(2, 3) == b"234"
    with pytest.raises(WouldBlock):
        file.read_at(8, 3)


@pytest.mark.parametrize("number", [errno.EAGAIN, errno.EOPNOTSUPP, errno.EIO])
def test_any_refusal_is_left_to_a_thread_that_may_wait(opened, monkeypatch, number):
    def refuse(*_):
        raise OSError(number, os.strerror(number))

    file = opened()
    monkeypatch.setattr(os, "preadv", refuse)
    with pytest.raises(WouldBlock):
        file.read_at(2, 3)
    this_thread.may_wait = True
    assert file.read_at(2, 3) == b"234"


def test_without_the_flag_only_a_file_system_in_memory_is_read(opened, monkeypatch):
    monkeypatch.delattr(os, "RWF_NOWAIT", raising=False)
    assert opened(in_memory=True).read_at(2, 3) == b"234"
    this_thread.may_wait = True
    file = opened()
    with pytest.raises(WouldBlock):
        file.read_at(2, 3)


def test_no_file_is_opened(opened):
    opened()
    with pytest.raises(WouldBlock):
        opened()
