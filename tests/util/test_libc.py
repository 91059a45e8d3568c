"""System calls work alike, whether this build of Python has them or not."""

import errno
import os
from types import SimpleNamespace

import pytest

from dynamokv.util import libc
from tests.support import needs


@pytest.fixture
def old_build(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.delattr(os, "RWF_DSYNC", raising=False)
    monkeypatch.delattr(os, "RWF_NOWAIT", raising=False)


@needs.linux
@pytest.mark.parametrize("is_old", [False, True])
def test_a_file_is_made_and_written(request, is_old):
    if is_old:
        request.getfixturevalue("old_build")
    with os.fdopen(descriptor := libc.memfd_create("test"), "rb"):
        assert not os.get_inheritable(descriptor)
        assert [libc.write_through(descriptor, data) for data in (b"a\0b", b"c")] == [3, 1]
        assert os.pread(descriptor, 10, 0) == b"a\0bc"
    with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
        libc.write_through(-1, b"a")


@needs.linux
@pytest.mark.usefixtures("old_build")
def test_an_old_build_reads_without_waiting(tmp_path, monkeypatch):
    """Under conda's Python, every read from the page cache counted as a miss."""
    real, flags, buffer = libc._require("preadv64v2"), [], bytearray(4)

    def read(*arguments):
        flags.append(arguments[-1])
        return real(*arguments[:-1], 0)  # this file system may lack the flag

    monkeypatch.setattr(libc, "_library", SimpleNamespace(preadv64v2=read))
    (tmp_path / "table").write_bytes(b"01a\0b")
    with (tmp_path / "table").open("rb") as file:
        assert libc.read_nowait(file.fileno(), buffer, 2) == 3
        assert libc.read_nowait(file.fileno(), bytearray(), 2) == 0
    assert (buffer, flags) == (b"a\0b\0", [8, 8])


def test_the_kernel_is_asked_to_sync(monkeypatch):
    flag, flags = getattr(os, "RWF_DSYNC", 2), []

    def write(*arguments):
        flags.append(arguments[-1])
        return 1

    monkeypatch.setattr(os, "pwritev", write, raising=False)
    monkeypatch.setattr(libc, "_library", SimpleNamespace(pwritev64v2=write))
    libc.write_through(-1, b"a")
    monkeypatch.delattr(os, "RWF_DSYNC", raising=False)
    libc.write_through(-1, b"a")
    assert flags == [flag, flag]


@pytest.mark.usefixtures("old_build")
def test_a_call_that_the_c_library_lacks_too_is_not_supported(monkeypatch):
    monkeypatch.setattr(libc, "_library", None)
    for call in (lambda: libc.memfd_create("test"), lambda: libc.write_through(-1, b"a")):
        with pytest.raises(OSError, match=f"Errno {errno.ENOSYS}"):
            call()
