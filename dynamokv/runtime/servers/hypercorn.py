"""hypercorn, which ends all its workers by one event. It kills the others when the first has
exited, so each of them has to wait for the hand-over."""

from __future__ import annotations

from dynamokv.runtime.servers.base import PreForkServer, spawned_process


class Hypercorn(PreForkServer):
    """A reload sets the same event, and so counts as a shutdown."""

    stops_to_reload = True

    def is_stopping(self) -> bool | None:
        event = getattr(spawned_process(), "_kwargs", {}).get("shutdown_event")
        return None if event is None else bool(event.is_set())
