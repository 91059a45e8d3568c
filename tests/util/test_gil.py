"""System calls that keep the GIL behave as those of ``os``."""

import errno
import os

import pytest

from dynamokv.util import gil


@pytest.fixture(params=["ctypes", "fallback", "os"])
def calls(request, monkeypatch):
    if request.param == "fallback":
        monkeypatch.setattr(gil, "_read", None)
        monkeypatch.setattr(gil, "_write", None)
        monkeypatch.setattr(gil, "_getrandom", None)
    return os if request.param == "os" else gil


@pytest.fixture
def pipe():
    ends = os.pipe()
    for end in ends:
        os.set_blocking(end, False)
    yield ends
    for end in ends:
        os.close(end)


def test_bytes_pass_unchanged_and_in_the_sizes_asked_for(calls, pipe):
    assert calls.write(pipe[1], b"a\0b\0") == 4
    assert calls.read(pipe[0], 3) == b"a\0b"
    assert calls.read(pipe[0], 100) == b"\0"


def test_an_empty_pipe_and_a_full_one_raise_blocking_io_error(calls, pipe):
    with pytest.raises(BlockingIOError):
        calls.read(pipe[0], 1)
    assert 0 < calls.write(pipe[1], bytes(4 << 20)) < 4 << 20
    with pytest.raises(BlockingIOError):
        calls.write(pipe[1], bytes(4096))


def test_a_closed_descriptor_raises_its_errno(calls):
    with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
        calls.write(-1, b".")


def test_an_interrupted_call_is_repeated(monkeypatch):
    results = [1, -1]

    def interrupted_once(*_):
        gil.ctypes.set_errno(errno.EINTR)
        return results.pop()

    monkeypatch.setattr(gil, "_write", interrupted_once)
    assert gil.write(-1, b".") == 1


def test_a_missing_function_or_library_is_none(tmp_path):
    assert gil.c_function("dynamokv_has_no_such_function", "int") is None
    assert gil.c_function("getpid", "int", library=str(tmp_path / "missing.so")) is None


def test_random_bytes_have_the_size_asked_for_and_never_repeat(calls):
    drawn = {calls.urandom(10) for _ in range(100)}
    assert [len(it) for it in drawn] == [10] * 100
