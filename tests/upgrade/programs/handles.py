"""Opening a handle, and what only its own process knows of it."""

import gc
from collections import Counter
from pathlib import Path

import dynamokv


def open_handle(folder, function, *arguments, **options):
    assert Path(dynamokv.__file__).is_relative_to(folder), "another release was imported"
    return getattr(dynamokv, function)(*arguments, **options)


def instances(name):
    """Of a class whose module differs between the releases."""
    return [it for it in gc.get_objects() if type(it).__name__ == name]


def own_counters(_kv):
    """Of this process. The ``metrics()`` of a client or a worker has those of a member."""
    from dynamokv.runtime.executor import Executor

    counters = Counter()
    for executor in [it for it in gc.get_objects() if issubclass(type(it), Executor)]:
        counters.update({**executor.counters, **executor.core.state.counters})
    return counters
