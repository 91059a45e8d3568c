"""Size limits on stores with files, which the engine measures and enforces as in production.

Rules:
    - A *small space* is that of ``data_bytes_max`` or ``/dev/shm``. Its engine refuses what does
      not fit, and takes no streams. Any other limit stands for that of a volume.
    - The headroom is half of the limit, as in a small space of production.
    - A real volume's headroom takes many seconds of writes, and this one a few milliseconds. So it
      is followed after each commit, and not only once a second.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from dynamokv.protocol.base.effects import After
from dynamokv.protocol.extensions.eviction.candidates import is_evictable
from dynamokv.records.intents import grows_only_briefly
from dynamokv.runtime.startup.opening import _is_bookkeeping
from dynamokv.storage.lsm.compaction.job_threads import SYNC_SECONDS
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.small_space import SmallSpaceEngine
from dynamokv.storage.lsm.space import Room
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds

HEADROOM_SHARE: Final = 1 / 2


def limit_files(machine: Machine, limit_bytes: int, *, is_small_space: bool) -> None:
    """The stores of this machine are full with so much data."""
    headroom_bytes = round(limit_bytes * HEADROOM_SHARE)
    room = Room(limit_bytes + headroom_bytes, headroom_bytes, is_evictable=is_evictable)
    machine.new_engine = partial(LSMEngine, room=room)
    if is_small_space:
        machine.new_engine = partial(
            SmallSpaceEngine,
            is_essential=_is_bookkeeping,
            bytes_max=room.bytes_max,
            room=room,
            shrinks_again=grows_only_briefly,
        )


def follow_space(member: Process) -> None:
    """Measure its files and purge their garbage, as the engine's sync thread has that done."""
    engine, committer = member.engine, member.committer
    engine.space.on_garbage = partial(committer.add_task, engine.reclaim)
    release = committer.release

    def tick() -> None:
        engine.space.tick()
        member.later(nanoseconds(SYNC_SECONDS), tick)

    def release_and_tick(released: list[After]) -> None:
        release(released)
        member.later(0, engine.space.tick)

    member.later(0, tick)
    if not isinstance(engine, SmallSpaceEngine):
        committer.release = release_and_tick


def rare_states_of(member: Process) -> dict[str, int]:
    """What has come together with a limit on its files, in one life of a member."""
    engine, counters = member.bounded, member.state.counters
    if not isinstance(engine, LSMEngine):
        return {}
    is_damaged = bool(engine.files_damaged or engine.damaged or counters["damaged_reads"])
    return {
        "evicted from damaged files": counters["evicted"] * is_damaged,
        "evicted from a small space": counters["evicted"] * isinstance(engine, SmallSpaceEngine),
        "streamed under a size limit": counters["streamed_rows"],
    }
