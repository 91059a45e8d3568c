"""Self-replacement: a member whose data directory was deleted or moved joins again with an empty
one, as its own replacement, and copies its share from its peers.

The member's writes to its open files would still succeed, but no later start would find them. So a
``DirectoryGuard`` stops the writes once it sees the loss. ``DirectoryWatch`` then has the member
closed, and a new one opened in the same process: the *successor*.

Rules:
    - A member with the only copy of a partition stays, and refuses writes. An empty successor
      would answer that its keys do not exist, although the directory may only have moved.
    - If the very same files are back when the replacement is due, the member only restarts on them.
      Its peers may have lost their directories for a moment too. If all of them then gave up their
      stores, no ring would be left.
    - Otherwise the successor has a new id, because this member's votes and promises are lost. The
      successor names the member to replace by its id, because it may not get the same port. It
      never founds a ring.
    - That id and the ring's addresses are written to the directory before this member closes, for
      whichever process opens the directory next. Any store that is there by then is moved to a
      subfolder (``set_aside.py``), because it may be an old copy, or only a part of this member's
      store.
    - A member that keeps its data in memory, and has a directory only because the processes of its
      host share it, just starts again, as after a reboot.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.protocol.membership.phase import ENDED
from dynamokv.protocol.node import MemberNode
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.startup.set_aside import prepare_replacement
from dynamokv.runtime.system.directory_guard import DirectoryGuard
from dynamokv.storage.files import resolved
from dynamokv.util.classes import NamedTuple
from dynamokv.util.logs import get_logger

log = get_logger("dynamokv.runtime")

CHECK_SECONDS: Final = 0.5
"""Time between two checks of the directory. A member that writes also checks before its writes."""


class Replacement(NamedTuple):
    """The settings of the successor: the addresses of its ring, and the id of the member to
    replace."""

    former_ring: tuple[str, ...]
    replace: str


def replacement_of(core: MemberNode) -> Replacement | None:
    """How this member is replaced; None if its peers cannot give its data back."""
    state = core.state
    ring = state.ring
    # An owner that was declared lost is not in ``member_ids``, so its copy does not count.
    has_only_copy = any({*owners} & {*ring.member_ids} == {state.node_id} for owners in ring.owners)
    if has_only_copy or core.life.phase in ENDED:
        return None
    return Replacement(core.life.ring_addresses, state.node_id.hex())


class DirectoryWatch:
    """The background job that checks the directory of a member, and has the member replaced."""

    def __init__(self, runtime: MemberRuntime, data_dir: Path, guard: DirectoryGuard) -> None:
        self._runtime = runtime
        self._data_dir = data_dir
        self._guard = guard
        self._was_lost = False
        self._error = ""

    def __call__(self) -> None:
        runtime = self._runtime
        # The probe sets ``guard.loss`` if the directory is gone. It runs on the commit thread,
        # because the disk may hang. A loss is handled one call after it was seen, so that the
        # command that deletes the directory can finish.
        is_replacement_due = self._was_lost
        self._was_lost = bool(self._guard.loss)
        runtime.committer.probe(self._guard.probe)
        if (
            not is_replacement_due
            or runtime.closed
            or runtime.needs_successor.done()
            or not runtime.startup.over
        ):
            return
        if not runtime.state.settings.durable or self._prepare():
            log.warning("this member has lost its data directory, and starts again")
            # This completes ``needs_successor``, for which whoever opened the member waits.
            runtime.ask_for_successor()

    def _prepare(self) -> bool:
        """Note in the directory that its next member replaces this one, unless the store is back.
        Returns whether that next member may start."""
        if (replacement := replacement_of(self._runtime.core)) is None:
            return False
        try:
            if resolved(self._data_dir) != self._guard.directory:
                raise StorageError(f"{self._data_dir} now leads elsewhere: restart the application")
            if not self._guard.is_back():
                prepare_replacement(self._guard.directory, *replacement)
        except (OSError, StorageError) as error:
            if self._error != str(error):
                self._error = str(error)
                log.error("a new data directory cannot be made, which will be retried: %s", error)
            return False
        return True
