"""What the Django site and the FastAPI service do alike, with a blocking handle. Each worker
records its calls of counters and locks, for the checkers."""

import contextlib
import os
import socket
from pathlib import Path

import dynamokv
from tests.nemesis.caller import outcome_of
from tests.nemesis.history import Outcome, Recorder
from tests.waiting import pass_time

LOCK_TTL_SECONDS = 2.0
LOCK_WAIT_SECONDS = 0.5
LOCK_HOLD_SECONDS = 0.2

recorder = Recorder(Path("history"), f"{socket.gethostname()}.{os.urandom(3).hex()}", origin=0)


def recorded(workload, key, action, argument, call):
    number = recorder.begin(workload, key, action, argument)
    try:
        result = call()
    except Exception as error:
        recorder.end(number, outcome_of(error), f"{type(error).__name__}: {error}")
        raise
    recorder.end(number, Outcome.OK, result)
    return result


def counter(store, action, key):
    counters = store.atomic("counters")
    calls = {"incr": lambda: counters.incr(key), "get": lambda: counters.get(key, 0)}
    return str(recorded("counters", key, action, None, calls[action]))


def hold_lock(store):
    lock, holder = store.lock("lock", ttl=LOCK_TTL_SECONDS), os.urandom(8).hex()

    def acquire():
        return lock.token if lock.acquire(timeout=LOCK_WAIT_SECONDS) else None

    def release():
        with contextlib.suppress(dynamokv.LockLost):  # the look at ``held`` is judged
            lock.release()

    if recorded("locks", "lock", "acquire", holder, acquire) is not None:
        pass_time(LOCK_HOLD_SECONDS)
        recorded("locks", "lock", "held", holder, lambda: lock.held)
        recorded("locks", "lock", "release", holder, release)
    return ""


def note(store, action, key):
    """An ordinary key that holds its own name."""
    if action == "put":
        store.put(key, key)
        return key
    return store.get(key, "nothing")


def whole_ring(store):
    """The number of members, if all are up and nothing is left to copy; otherwise 0."""
    status = store.status()
    is_busy = status["changes"] or status["hints"] or status["trees"]["waiting"]
    members = status["members"].values()
    are_up = all(member["state"] == "up" and not member.get("in_doubt") for member in members)
    return str(len(members) if are_up and not is_busy else 0)
