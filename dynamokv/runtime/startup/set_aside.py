"""Setting data aside: a member that has lost its place empties its data directory, so that it can
join again as a new member. The old store is kept in the folder ``removed``, for an operator.

The old rows must not return to the ring: keys that were deleted meanwhile would come back. But to
delete the store could lose data, so it is only moved.

Rules:
    - A store may have the only copies of acknowledged writes. So it gets the file ``KEEP``, and is
      never deleted. When a later store is set aside, the earlier one moves on to ``removed.1``.
    - The exception is a member that has handed all its partitions over (``HANDED_OVER``). Only the
      latest such store stays, so that a host which leaves at every shutdown does not fill its disk.
    - The files move to ``removed.tmp`` first. While that folder exists, the store is not opened:
      the next start finishes what a crash has interrupted.
    - With a built-in engine, whatever its options, only that engine's files are moved. It is not
      known which files belong to a custom engine, or to one that a function makes. So there, all
      files are moved, except for the member's locks, sockets and key files. The *engine mark*, a
      file that names the directory's engine, stays in place, and is also copied into the folder.
    - A folder with any unknown file is never deleted: that file may be the application's.
    - The addresses of the ring are kept in the folder too. The new member waits for that ring, and
      looks for it at those addresses as well as at its seeds. After the loss of a directory, the
      folder also has the id of the member to replace.
    - The first start after the move notes its own address, and only a member at that address may
      use the ring's addresses. At any other address, the directory may be a copy.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import closing, suppress
from itertools import count
from pathlib import Path
from typing import Final

from dynamokv.config import NodeConfig
from dynamokv.config.engines import LSM, ROCKSDB, name_of
from dynamokv.errors import StorageError
from dynamokv.runtime.engines.ownership import is_of_member
from dynamokv.storage.engine_mark import read_mark, write_mark
from dynamokv.storage.files import DirectoryLock, RealFiles, owner_of
from dynamokv.storage.lsm.atomic_files import write_file
from dynamokv.storage.lsm.file_names import DAMAGED, UNNUMBERED, is_ours

REMOVED: Final = "removed"
UNFINISHED: Final = "removed.tmp"
# Files in a folder of set-aside data. ``ADDRESSES`` lists the addresses of the ring. ``HOME`` has
# the address of the first start after the move, and ``REPLACES`` the id of the member to replace.
# ``HANDED_OVER`` and ``KEEP`` are empty.
ADDRESSES: Final = "ADDRESSES"
HANDED_OVER: Final = "HANDED_OVER"
HOME: Final = "HOME"
KEEP: Final = "KEEP"
REPLACES: Final = "REPLACES"

_OF_FOLDER: Final = re.compile(r"(ADDRESSES|HANDED_OVER|HOME|ENGINE|LOCK)(\.tmp)?")
"""The files, apart from the store's, in the folder of a member that has handed its data over."""

_OF_ROCKSDB: Final = re.compile(
    r"CURRENT|IDENTITY|(FORGOT|SYNCED)(\.tmp)?|LOG(\.old\.\d+)?|rocksdict-config\.json"
    r"|(MANIFEST|OPTIONS)-\d{6,}(\.dbtmp)?|\d{6,}\.(sst|log|blob|dbtmp)"
)


def set_aside(
    config: NodeConfig, addresses: Iterable[str] | None = None, *, keep: bool = False
) -> None:
    """Move the closed store away. Without the ring's ``addresses``, only finish an earlier move.
    With ``keep``, the store gets the file ``KEEP``, and otherwise ``HANDED_OVER``.

    Raises:
        DataDirLocked: the store is open.
        StorageError: the files cannot be moved.
    """
    directory = config.data_dir
    # ``owner_of`` returns None for a path that does not exist, or cannot be seen.
    if directory is None or (addresses is None and owner_of(directory / UNFINISHED) is None):
        return
    try:
        # Without a label, no pid is written to the lock file, which may not be ours.
        lock = DirectoryLock(directory, labelled=False)
        try:
            with closing(RealFiles()) as files:
                if addresses is not None:
                    _begin(files, directory / UNFINISHED, addresses, keep=keep)
                _finish(files, directory, config)
        finally:
            lock.release()
    except OSError as error:
        raise StorageError(
            f"the old data of a removed member cannot be set aside in {directory}: "
            f"{error.strerror}; move the whole directory aside and keep it, then start again"
        ) from error


def former_ring(config: NodeConfig) -> list[str]:
    """The addresses of the ring that removed the last member of this directory, if there is one."""
    return _noted(config, ADDRESSES).split()


def claim_former_ring(config: NodeConfig, address: str) -> bool:
    """Whether a member at this address may contact its former ring. The first call records its
    address, and later calls accept only that address."""
    assert config.data_dir is not None
    if home := _noted(config, HOME):
        return home == address
    with suppress(OSError), closing(RealFiles()) as files:
        write_file(files, config.data_dir / REMOVED / HOME, [address.encode()])
    return True


def prepare_replacement(directory: Path, addresses: Iterable[str], member: str) -> None:
    """Let the next start set aside any store in the directory, and replace the member with this id.
    Raises ``OSError``."""
    with closing(RealFiles()) as files:
        files.make_dir(directory)
        _begin(files, directory / UNFINISHED, addresses, keep=True)
        write_file(files, directory / UNFINISHED / REPLACES, [member.encode()])


def member_to_replace(config: NodeConfig) -> str:
    """The id of the member that has lost this directory; empty if there is none."""
    return _noted(config, REPLACES)


def _noted(config: NodeConfig, name: str) -> str:
    if config.data_dir is not None:
        with suppress(OSError):
            return (config.data_dir / REMOVED / name).read_text(errors="replace")
    return ""


def forget_replacement(config: NodeConfig) -> bool:
    """Let the next start replace no member. Returns whether a member to replace was recorded."""
    if config.data_dir is not None:
        with suppress(OSError):
            (config.data_dir / REMOVED / REPLACES).unlink()
            return True
    return False


def _begin(files: RealFiles, target: Path, addresses: Iterable[str], *, keep: bool) -> None:
    _vacate(files, target.with_name(REMOVED))  # first, to make room
    files.make_dir(target)
    write_file(files, target / (KEEP if keep else HANDED_OVER), [])
    with closing(files.open_append(target / ADDRESSES)) as file:
        file.append_synced("".join(f"{address}\n" for address in addresses).encode())


def _finish(files: RealFiles, directory: Path, config: NodeConfig) -> None:
    target = directory / UNFINISHED
    # ``_begin`` writes ``ADDRESSES`` last. Without that file, a crash may have come before the
    # choice between ``KEEP`` and ``HANDED_OVER`` was stored, so take the safe one.
    if not (target / ADDRESSES).exists():
        write_file(files, target / KEEP, [])
    for name in files.list_dir(directory):
        if _is_of_store(directory / name, config):
            files.replace(directory / name, target / name)
    if engine_name := read_mark(directory):
        with suppress(OSError):  # a full disk must not keep the old store in place
            write_mark(target, engine_name)
    files.sync_dir(target)
    files.sync_dir(directory)
    _vacate(files, directory / REMOVED)
    files.replace(target, directory / REMOVED)
    files.sync_dir(directory)


def _vacate(files: RealFiles, path: Path) -> None:
    """Free this path: delete a store that was handed over, and rename anything else."""
    # An old folder may lack ``KEEP`` although it holds the only copies of some writes. So only
    # ``HANDED_OVER`` allows the deletion.
    is_spare = (path / HANDED_OVER).exists() and not path.is_symlink()
    if is_spare and all(map(_is_known, files.list_dir(path))):
        import shutil  # few members need it

        shutil.rmtree(path)
    elif os.path.lexists(path):
        names = (path.with_suffix(f".{number}") for number in count(1))
        files.replace(path, next(name for name in names if not name.exists()))


def _is_known(name: str) -> bool:
    """Whether a file of this name may be deleted with its folder. ``KEEP`` may not."""
    return _is_of_lsm(name) or bool(_OF_FOLDER.fullmatch(name) or _OF_ROCKSDB.fullmatch(name))


def _is_of_lsm(name: str) -> bool:
    name = name.removesuffix(DAMAGED)
    return name in UNNUMBERED or is_ours(name)


def _is_of_store(path: Path, config: NodeConfig) -> bool:
    """Whether this entry of the data directory may belong to the store, and so has to move."""
    engine_name = name_of(config.engine)
    if engine_name == LSM:
        return _is_of_lsm(path.name)
    if engine_name == ROCKSDB:
        return bool(_OF_ROCKSDB.fullmatch(path.name))
    keys = (file.resolve() for file in (config.secret_file, config.authorized_keys) if file)
    holds_keys = any(file.is_relative_to(path.resolve()) for file in keys)
    return not (is_of_member(path.name) or holds_keys)
