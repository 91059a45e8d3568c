"""What may happen to the data directory of a member while it is stopped. Each function that takes
a directory and a ``Random`` returns what it did, in words."""

from __future__ import annotations

import os
import shutil

from dynamokv.storage.lsm import framing
from dynamokv.storage.lsm.file_names import SYNCED, FileType, parse_name
from dynamokv.storage.lsm.wal.synced_mark import decode_mark

FLIPS_MAX = 20


def files(directory, kind):
    """The logs or the tables, oldest first."""
    named = ((path, parse_name(path.name)) for path in sorted(directory.iterdir()))
    return [path for path, parsed in named if parsed and parsed[0] is kind]


def records(log):
    data = log.read_bytes()
    header = framing.decode_header(data, framing.FileKind.WAL)
    found = framing.scan(data, header.salt, header.sequence)
    return [record for record in found if isinstance(record, framing.FramedRecord)]


def flip_log_bits(directory, random):
    """In late records, which a member that is behind lacks. The last one stays whole, because
    damage at the very end cannot be told from a torn tail."""
    found = [(log, record) for log in files(directory, FileType.WAL) for record in records(log)]
    late = found[len(found) * 3 // 4 - 1 : -1]
    chosen = random.sample(late, min(len(late), random.randint(2, FLIPS_MAX)))
    for log, record in chosen:
        _flip(log, random.randrange(record.offset, record.end), random)
    return f"flip a bit in {len(chosen)} of {len(found)} log records"


def shorten_log(directory, random):
    """At the end of a record, so that the file itself looks whole. The cut lies below the synced
    mark, because the loss of only the last second before a kill may go unnoticed."""
    log = files(directory, FileType.WAL)[-1]
    found = records(log)
    mark = directory / SYNCED
    synced, _ = decode_mark(mark.read_bytes() if mark.exists() else b"")
    marked = sum(record.sequence < synced for record in found)
    kept = random.randrange(marked) if marked else len(found)
    if marked:
        os.truncate(log, found[kept].offset)
    return f"shorten {log.name} from {len(found)} to {kept} records"


def delete_log(directory, random):
    log = files(directory, FileType.WAL)[-1]
    log.unlink()
    return f"delete {log.name}"


def flip_table_bit(directory, random):
    table = random.choice(files(directory, FileType.TABLE))
    offset = random.randrange(table.stat().st_size)
    _flip(table, offset, random)
    return f"flip a bit at byte {offset} of {table.name}"


def copy_files(directory, copy):
    """As a snapshot of the volume does. The socket of a shared member is left out."""
    copy.mkdir()
    for path in directory.iterdir():
        if path.is_file():
            shutil.copy2(path, copy)


def put_back(copy, directory, random):
    shutil.rmtree(directory)
    copy.rename(directory)
    return "put the older copy back"


def _flip(path, offset, random):
    data = bytearray(path.read_bytes())
    data[offset] ^= 1 << random.randrange(8)
    path.write_bytes(data)
