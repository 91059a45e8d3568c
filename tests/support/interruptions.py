"""Stops a call after each of its steps, on a simulated ring.

A step is a request that writes, or a batch of them. A batch is also stopped when only its first
request, or all but the first, were applied.
"""

from itertools import count

from dynamokv.errors import ClosedError
from dynamokv.testing import Ring
from dynamokv.wire.schema import is_write
from tests.support.handles import session_of

ENDINGS = ("killed", "cancelled")
"""A killed process does nothing more. After a cancellation, cleanup and background tasks run."""


class Stopped(BaseException):
    pass


def skip_time(kv, seconds):
    """Set the wall clocks of a handle's ring forward. Simulating that time would cost far more."""
    run = session_of(kv).run
    for machine in run.cluster.machines.values():
        machine.clock.jump(round(seconds * 1000))
    run.until(lambda: False, 0.1)


def stop_at(ring, kv, point, ending):
    """Let the calls of a client stop at the point with this number."""
    session, points = session_of(kv), count()
    real = session.call_all

    def call_all(requests):
        if any(map(is_write, requests)):
            partial = [requests[:1], requests[1:]] if len(requests) > 1 else []
            for applied in (*partial, requests):
                if next(points) == point:
                    real(applied)
                    if ending == "killed":
                        ring.cluster.kill(session.process)
                        session.end_leases()
                    raise Stopped
        return real(requests)

    session.call_all = call_all


def interrupted(prepare, call, ending):
    """For each point, yields a new ring on which ``prepare(kv)`` has run, and ``call(kv)`` was
    stopped there. Nothing has read since, because a read may repair what the call has left."""
    for point in count():
        with Ring(1, partitions=8) as ring:
            kv = ring.client()
            prepare(kv)
            stop_at(ring, kv, point, ending)
            try:
                call(kv)
            except Stopped, ClosedError:  # The cleanup of a killed process finds it closed.
                ring.advance(6)  # A rollback waits for the timeout of a request.
            else:
                assert point > 1, "the call writes only one row"
                return
            yield ring
