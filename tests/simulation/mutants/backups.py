"""Mutants that let a backup show no single instant, or harm the writes beside it."""

from tests.simulation.mutants.patch import Edit, Mutant

_QUEUE = "dynamokv.runtime.commits.commit_queue:CommitQueue."
_MEMBER = "dynamokv.runtime.commits.snapshots:Snapshots."
_SNAPSHOT = "dynamokv.runtime.commits.snapshots:Snapshot."
_IMAGES = "dynamokv.runtime.commits.images:Images."
_RING = "dynamokv.bulk.snapshot:RingSnapshot."
_ROWS = "dynamokv.bulk.snapshot_rows:SnapshotRows."
_OF_MEMBERS = "runtime/commits/test_snapshots.py::test_"
_OF_IMAGES = "runtime/commits/test_images.py::test_"
_OF_BACKUPS = "bulk/test_snapshots.py::test_"
_SCHEDULE = "simulation/schedules/test_backups.py::test_"

BACKUPS = (
    # --- all pauses share an instant
    Mutant(
        "a paused member begins batches",
        Edit(_QUEUE + "commit", " or (self.images and self.is_paused())", ""),
        _SCHEDULE + "a_late_pause_shows_no_write_without_an_earlier_one",
    ),
    Mutant(
        "members pause one after another",
        Edit(
            _RING + "take",
            "paused = self._tell(members, SnapshotStep.PAUSE, pause_ms // 2, pause_ms)",
            "paused = {}\n"
            "    for one in sorted(members):\n"
            "        paused |= self._tell([one], SnapshotStep.PAUSE, pause_ms // 2, pause_ms)\n"
            "        self._ids = {member: it.snapshot for member, it in paused.items()}\n"
            "        self._tell([one], SnapshotStep.RESUME)",
        ),
        _SCHEDULE + "a_late_pause_shows_no_write_without_an_earlier_one",
    ),
    # --- a pause ends by itself, and its snapshot with it
    Mutant(
        "a pause lasts until it is resumed",
        Edit(
            _MEMBER + "_pause", "min(now + request.pause_ms / 1000, self._pauses_end)", "now + 60"
        ),
        _OF_MEMBERS + "a_dead_backup_delays_writes_for_its_pause_only",
    ),
    Mutant(
        "a pause that ran out counts",
        Edit(_RING + "take", "for it in resumed if", "for it in paused if"),
        _OF_BACKUPS + "members_that_left_the_pause_or_know_other_owners_are_not_read",
    ),
    Mutant(
        "a repeated pause passes for the first",
        Edit(_SNAPSHOT + "__init__", "state.rng.randbytes(", "bytes("),
        _OF_MEMBERS + "two_backups_each_see_their_own_instant",
    ),
    # --- a row gets its image before its first change
    Mutant(
        "an image is replaced",
        Edit(_IMAGES + "_keep", "self._heads.get(self.prefix + key) is None", "True"),
        _OF_MEMBERS + "later_writes_do_not_show_whoever_asks",
    ),
    Mutant(
        "a new row gets no image",
        Edit(_IMAGES + "_keep", "key) is None:", "key) is None and self._engine.get(key):"),
        "backups",
    ),
    Mutant(
        "the image is read before the row",
        Edit(
            _IMAGES + "records",
            "for key, row in self._present(keys):\n"
            "        image = self._engine.get(self.prefix + key) if self.size_bytes else None",
            "for key in keys:\n"
            "        image = self._engine.get(self.prefix + key) if self.size_bytes else None\n"
            "        row = self._engine.get(key)",
        ),
        _OF_IMAGES + "a_write_between_the_two_reads_of_a_row_does_not_show",
    ),
    Mutant(
        "a listing ignores images",
        Edit(_IMAGES + "heads", "in images if image is not None", "in images if False"),
        _OF_IMAGES + "pages_show_the_cut_while_rows_come_and_go",
    ),
    # --- each partition is read from one fixed majority
    Mutant(
        "one owner is enough for a snapshot",
        Edit(_RING + "_majorities_among", "frozenset(chosen if", "frozenset(chosen[:1] if"),
        _OF_BACKUPS + "a_stale_owner_hides_no_write",
    ),
    Mutant(
        "a member that knows other owners is read",
        Edit(_RING + "take", " if paused[it].ring_version == max(self._ring.versions)", ""),
        _OF_BACKUPS + "members_that_left_the_pause_or_know_other_owners_are_not_read",
    ),
    # --- an intent counts if its primary is committed in the snapshot
    Mutant(
        "an intent has its old value",
        Edit(_ROWS + "atomic_records", "intent.id in commits", "False"),
        _OF_BACKUPS + "a_held_key_follows_its_primary_though_its_row_stays",
    ),
    Mutant(
        "an intent counts before its commit",
        Edit(_ROWS + "atomic_records", " and it.is_committed", ""),
        _OF_BACKUPS + "a_held_key_follows_its_primary_though_its_row_stays",
    ),
    Mutant(
        "any committed primary counts",
        Edit(_ROWS + "atomic_records", "intent.id in commits", "bool(commits)"),
        _SCHEDULE + "the_commit_of_one_transaction_decides_no_other",
    ),
    # --- only the snapshot says what is unchanged
    Mutant(
        "a held key is taken for unchanged",
        Edit(_ROWS + "_heads", " or _is_held(*heads)", ""),
        _OF_BACKUPS + "a_held_key_follows_its_primary_though_its_row_stays",
    ),
    Mutant(
        "the partition of a held key is taken for unchanged",
        Edit(_ROWS + "_heads", "self._unsettled.add(partition_of(key))", "pass"),
        _OF_BACKUPS + "a_held_key_follows_its_primary_though_its_row_stays",
    ),
    Mutant(
        "present fingerprints say what is unchanged",
        Edit(_ROWS + "confirmed", "self._snapshot.fingerprints", "RingRows.confirmed(self)"),
        _SCHEDULE + "a_write_after_the_pause_is_in_the_next_backup",
    ),
    # --- trouble ends the snapshot, and never a write
    Mutant(
        "a snapshot outlives a dropped range",
        Edit(_QUEUE + "_run_task", "images.before_bypass(changes)", "pass"),
        _OF_MEMBERS + "a_dropped_range_ends_the_snapshot",
    ),
    Mutant(
        "a move drops the partitions of a snapshot",
        Edit(_MEMBER + "_pin", "if has_room", "if False"),
        "backups",
    ),
    Mutant(
        "an unfit member keeps its snapshot",
        Edit(_MEMBER + "_review", "images.lose(SnapshotLoss.UNFIT)", "pass"),
        _OF_MEMBERS + "a_member_whose_disk_refuses_writes_is_unfit",
    ),
    Mutant(
        "an image without room fails its write",
        Edit(_IMAGES + "keep", "self.lose(SnapshotLoss.NO_ROOM)", "raise"),
        _OF_MEMBERS + "an_image_that_cannot_be_stored_fails_no_write",
    ),
    Mutant(
        "the images of a dead backup stay",
        Edit(_MEMBER + "_review", "images.lose(SnapshotLoss.ABANDONED)", "pass"),
        _OF_MEMBERS + "images_are_visible_and_do_not_outlive_a_dead_backup",
    ),
)
