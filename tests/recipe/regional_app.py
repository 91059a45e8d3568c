"""The application of each host in ``lost_region.py``: it writes keys, and competes for locks.

It appends what was acknowledged to the journal that its argument names, and answers questions on
its standard input. Each line of both is JSON. Times are monotonic, and so the same for all hosts.
"""

import json
import logging
import os
import random
import sys
import threading
import time
from contextlib import suppress
from itertools import count
from pathlib import Path

import dynamokv
from tests.waiting import pass_time, until

SECONDS = 60
LOCK_SECONDS = 10
KEPT_LOCK_SECONDS = 3600


class Application:
    def __init__(self, kv, journal):
        self._kv, self._journal = kv, journal
        self._buckets = {"ordinary": kv, "atomic": kv.atomic("atomic")}
        self._kept = kv.lock("kept", ttl=KEPT_LOCK_SECONDS)

    def _note(self, *event):
        with self._journal.open("a") as file:
            file.write(json.dumps(event) + "\n")

    def write(self, kind):
        for number in count():
            key = f"{self._journal.stem} {number}"
            with suppress(dynamokv.DynamoKVError):
                self._buckets[kind].put(key, key)
                self._note(kind, key)
            pass_time(1)

    def compete(self):
        lock = self._kv.lock("contended", ttl=LOCK_SECONDS)
        while True:
            with suppress(dynamokv.QuorumError, dynamokv.Overloaded, dynamokv.LockLost):
                if lock.acquire(timeout=LOCK_SECONDS):
                    token, since = lock.token, time.monotonic()
                    while (now := time.monotonic()) < since + 1 and lock.held:
                        self._note("held", since, now, token)
                        pass_time(0.1)
                    lock.release()
            pass_time(random.uniform(1, 5))

    def found(self, kind, keys):
        """Those of the keys that have their values. Only reads that fail are repeated."""
        values = {}

        def has_read_all():
            unread = [key for key in keys if key not in values]
            values.update(
                read := self._buckets[kind].batch_get(unread, timeout=SECONDS, partial=True)
            )
            for error in read.errors.values():
                self._note("failed read", repr(error))
            return not read.errors

        until(has_read_all, "all keys are read", SECONDS)
        return [key for key in keys if values[key] == key]

    def take_kept_lock(self, timeout):
        with suppress(dynamokv.QuorumError):
            return self._kept.acquire(timeout=timeout)
        return False

    def release_kept_lock(self):
        """Returns whether it was still held."""
        was_held = self._kept.held
        with suppress(dynamokv.LockLost):
            self._kept.release()
        return was_held


def main():
    logging.basicConfig(level="INFO", format="%(asctime)s %(levelname)s %(message)s")
    threading.excepthook = lambda it: (sys.excepthook(*it[:3]), os._exit(1))
    app = Application(dynamokv.join(os.environ["RING_URL"]), Path(sys.argv[1]))
    for work, *arguments in ([app.write, "ordinary"], [app.write, "atomic"], [app.compete]):
        threading.Thread(target=work, args=arguments, daemon=True).start()
    for method, *arguments in map(json.loads, sys.stdin):
        sys.stdout.write(json.dumps(getattr(app, method)(*arguments)) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
