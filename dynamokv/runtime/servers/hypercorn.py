"""Support for the web server hypercorn, which ends all its workers by setting one event.

When the first worker has exited, hypercorn kills the others. So each worker has to wait until the
member has given its data to the other members (the *hand-over*).
"""

from __future__ import annotations

from dynamokv.runtime.servers.base import PreForkServer, spawned_process


class Hypercorn(PreForkServer):
    """hypercorn sets its shutdown event at a reload too, so a reload counts as a shutdown."""

    stops_to_reload = True

    def is_stopping(self) -> bool | None:
        """Whether hypercorn ends all its workers; None if that is not known. The event is a keyword
        argument of the ``multiprocessing`` process in which this worker runs."""
        event = getattr(spawned_process(), "_kwargs", {}).get("shutdown_event")
        return None if event is None else bool(event.is_set())
