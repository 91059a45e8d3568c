"""``dynamokv rescue``: back up the keys in a store on which no member can start.

A *store* is the data in a member's directory. When a member has been removed from its ring, its
store may be *set aside* in a folder of that directory. That store may have the only copies of some
writes, but no member can serve it any more. So this command copies the store's rows into a
temporary ring of one member, and then backs up that ring.

Rules:
    - The temporary ring has its own id and secret, no seeds, and no settings from the environment.
      So it cannot contact the live ring.
    - The rescued store keeps its rows, including those that say that its member was removed.
    - The store's hints (writes that it kept for members that were down) are copied too, because a
      hint may be the only copy of a write that was made with a sloppy quorum.
    - A counter's increments are kept in *shares*, which are siblings and merge like any others. So
      a share counts once, even if several stores have it.
    - An open transaction has left its new value in each of its keys, as an *intent*. Whether it has
      committed is recorded in only one of those keys, its *primary*. As in any ring, a key gets its
      new value only if the primary shows a commit. All other keys with an intent are reported,
      because the commit may be in a store that was not passed to this command.
    - If a store is damaged, or the stores are not a majority of each partition's owners, they may
      have only half of a transaction. Their backup is then marked as having no consistent snapshot,
      so its atomic keys can be restored only with ``--accept-no-snapshot``.
    - A damaged table or log does not prevent the backup of all readable rows. The command then
      fails, so that nobody takes that backup for a whole one.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import dynamokv
from dynamokv import backup
from dynamokv.backup.creation import create_without_snapshot
from dynamokv.bulk.ring_rows import described
from dynamokv.cli.backups import TARGET, reporting
from dynamokv.cli.data_files import add_engine, open_store
from dynamokv.cli.text import printable, show
from dynamokv.errors import CorruptionError
from dynamokv.ports import Quarantines, Row, StorageEngine
from dynamokv.protocol.replica.doubt import is_damage_stored
from dynamokv.protocol.replica.hint_store import HintKind, StoredHint
from dynamokv.records import keys as row_keys
from dynamokv.records.intents import WriteIntent, intent_in
from dynamokv.records.record import join_records
from dynamokv.records.registers import latest
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.runtime.startup.boot import remembered
from dynamokv.runtime.startup.set_aside import KEEP, REMOVED
from dynamokv.runtime.system.clocks import SystemRng
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.wire import codec

BATCH_BYTES: Final = 1 << 20
"""Rows are copied in batches of about this size, so that a store of any size fits in memory."""

_UNDECIDED: Final = (
    "{key} is saved as it was before an open transaction, because these stores show no commit in "
    "{primary}. If other members had copies of that key, name their directories too"
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    about = "data directories of stopped members of one ring, whose copies are merged"
    parser.add_argument("directories", type=Path, nargs="+", metavar="DIRECTORY", help=about)
    parser.add_argument("target", metavar="TARGET", help=TARGET)
    add_engine(parser)


def run(arguments: argparse.Namespace) -> int:
    with TemporaryDirectory(prefix="dynamokv-rescue-") as folder:
        with ExitStack() as stack:
            stores = {
                it: stack.enter_context(closing(open_store(it, arguments.engine)))
                for it in arguments.directories
            }
            old = _latest_record(stores)
            config = _found_ring_with([*stores.values()], old, Path(folder))
            damaged = [str(path) for path, store in stores.items() if _has_lost_rows(store)]
            is_whole = not damaged and _are_majority([*stores.values()], old)
        with dynamokv.join(config=config) as member, reporting(sys.stderr) as report:
            if is_whole:
                # ``share=1.0``: no pauses, since this ring serves nobody else.
                made = backup.create(
                    member, arguments.target, share=1.0, accept_no_snapshot=True, progress=report
                )
            else:
                made = create_without_snapshot(member, arguments.target, report)
    text = f"{made.name}: {made.keys:,} keys{'' if made.consistent else ', without a snapshot'}"
    show(arguments, text, made._asdict() | {"consistent": made.consistent})
    for store in _kept_beside(arguments.directories):
        print(f"{store} may have further writes, and was not named: rescue it too", file=sys.stderr)
    if damaged:
        raise dynamokv.BackupError(
            f"the backup {made.name} is kept, but lacks the rows in damaged parts of "
            f"{', '.join(damaged)}. Only the directories of other members can have those keys"
        )
    return 0


def _are_majority(stores: list[StorageEngine], record: RingRecord) -> bool:
    """Whether these stores include a majority of the owners of each partition. If they do, each
    committed write is in at least one of them."""
    # ``remembered`` reads what a store says of its own member: its identity and its last topology.
    named = {remembered(it, SystemRng()).identity.node_id for it in stores}
    return all(2 * len(named.intersection(owners)) > len(owners) for owners in record.owners)


def _kept_beside(named: list[Path]) -> list[Path]:
    """The other stores that former members have left in these data directories."""
    stores = {it.resolve() for it in named}
    # A store that was set aside is in a folder ``removed*`` of its data directory (its home). The
    # user may have named that folder or the home. The file ``KEEP`` marks a store that may have the
    # only copies of some writes.
    homes = {it.parent if it.name.partition(".")[0] == REMOVED else it for it in stores}
    return sorted({it.parent for home in homes for it in home.glob(f"{REMOVED}*/{KEEP}")} - stores)


def _latest_record(stores: dict[Path, StorageEngine]) -> RingRecord:
    """The newest ring record of these stores. Raises ``UsageError`` for two different rings."""
    records = [_record_in(store, path) for path, store in stores.items()]
    if len({it.cluster_id for it in records}) > 1:
        raise dynamokv.UsageError(
            "these directories are of different rings: rescue each ring to a target of its own"
        )
    return max(records, key=lambda it: it.epoch)


def _found_ring_with(
    stores: list[StorageEngine], old: RingRecord, directory: Path
) -> dynamokv.NodeConfig:
    """Found a ring with the data of these stores, and return the settings of its stopped member."""
    secret: Any = dynamokv.new_secret()
    config = dynamokv.NodeConfig(
        address="127.0.0.1:0",
        data_dir=directory,
        cluster=old.cluster,
        partitions=old.partitions,
        n=1,
        secret=secret,
    )
    # This founds an empty ring, whose stored topology is rewritten below.
    dynamokv.join(config=config).close()
    with closing(LSMEngine(directory)) as copy:
        # The seed of the hashes decides in which partition a key is looked for.
        # ``level`` is the lowest feature level that the ring asks of its members.
        record = replace(_record_in(copy, directory), seed=old.seed, level=old.level)
        # A read of an atomic key needs a later Paxos ballot than the key's last write had. So the
        # temporary ring begins at a later epoch than the old one. A ballot begins with its
        # partition's entry in ``versions``, which is an epoch too.
        epoch = old.epoch + 1
        record = replace(record, epoch=epoch, versions=(epoch,) * old.partitions)
        # Carry over the ring's note of which caches were cleared, because entries from before a
        # clear may still be stored. ``fences`` has, for each bucket with indexes or feeds, the
        # lowest version of their definitions that a writer must know.
        record = replace(record, clears=old.clears, fences=old.fences)
        batch: list[Row] = [(row_keys.TOPOLOGY_ROW, codec.encode(encode(record)))]
        # Delete the stored Merkle trees, which describe the empty store.
        batch += [(key, None) for key, _ in copy.scan(row_keys.TREE_ROWS, row_keys.END_OF_TREES)]
        copy.apply(batch, sync=True)
        for store in stores:
            _merge_readable(store, copy)
        for name, intent in _undecided_in(copy).items():
            warning = _UNDECIDED.format(key=described(name), primary=described(intent.primary))
            print(printable(warning), file=sys.stderr)
    return config


def _undecided_in(store: LSMEngine) -> dict[bytes, WriteIntent]:
    """The intents for which a store shows no commit, by the storage names of their keys."""
    intents = {
        key[row_keys.ROW_PREFIX_BYTES :]: intent
        for key, record in store.scan(b"", row_keys.END_OF_DATA)
        if row_keys.is_atomic_row(key)
        and (register := latest(record))
        and (intent := intent_in(register.content))
    }
    committed = {it.id for it in intents.values() if it.is_committed}
    return {name: it for name, it in intents.items() if it.id not in committed}


def _merge_readable(store: StorageEngine, copy: LSMEngine) -> None:
    """Run ``_merge``, and repeat it whenever it meets damage. The default engine quarantines the
    damaged range of keys, so the next run skips that range."""
    if not isinstance(store, LSMEngine):
        return _merge(store, copy)
    while True:
        known = store.quarantined()
        try:
            return _merge(store, copy)
        except CorruptionError:
            store.write_stall.work_off()  # without background threads, this runs the due jobs
            if store.quarantined() == known:
                raise


def _merge(store: StorageEngine, copy: LSMEngine) -> None:
    """Merge the records of a store into the copy by their vector clocks, as a replica would."""
    batch = dict[bytes, bytes]()
    size = 0
    for key, record in _copies_in(store):
        batch[key] = join_records(batch.get(key) or copy.get(key), record)
        size += len(key) + len(batch[key])
        if size >= BATCH_BYTES:
            copy.apply([*batch.items()], sync=False)
            batch = {}
            size = 0
    copy.apply([*batch.items()], sync=True)


def _copies_in(store: StorageEngine) -> Iterator[tuple[bytes, bytes]]:
    """The row keys and records of a store's data and of its hints. A key may come several times."""
    yield from _readable_rows(store, b"", row_keys.END_OF_DATA)
    for row in _readable_rows(store, row_keys.HINTS, row_keys.END_OF_HINTS):
        # A hint of the kind ``REFERENCE`` has only a digest of its record. The record itself is
        # among the store's data rows.
        if (hint := StoredHint.read(*row)).kind != HintKind.REFERENCE:
            yield hint.key, hint.content


def _readable_rows(store: StorageEngine, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """The rows of a range, without its quarantined parts."""
    # Read the rows before each lost range, and skip the range. An empty range is added at ``end``,
    # so that the rows after the last lost range are read too.
    for lost_start, lost_end in (*_quarantined(store), (end, end)):
        if start < (stop := min(lost_start, end)):
            yield from store.scan(start, stop)
        start = max(start, lost_end)


def _has_lost_rows(store: StorageEngine) -> bool:
    """Whether a table or the write-ahead log of a store is damaged."""
    is_log_damaged = remembered(store, SystemRng()).damaged or is_damage_stored(store.get)
    return is_log_damaged or bool(_quarantined(store))


def _quarantined(store: StorageEngine) -> list[tuple[bytes, bytes]]:
    return sorted(store.quarantined()) if isinstance(store, Quarantines) else []


def _record_in(store: StorageEngine, directory: Path) -> RingRecord:
    if (record := remembered(store, SystemRng()).topology) is None:
        raise dynamokv.UsageError(
            f"{directory} has no record of a ring, so its keys cannot be read: use the "
            "directory of another member"
        )
    return record
