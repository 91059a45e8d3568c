"""The setting ``engine``: the names of the built-in engines, and the import of any other.

The setting may name an engine by an import path or an entry point. That engine is imported when the
settings are made, on the caller's thread. Importing it later, when the store opens, could deadlock,
because the store opens on another thread. Suppose that the engine's own module calls ``join`` while
it is being imported. ``join`` would wait for the opening thread, and that thread would wait for the
import to end.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial, reduce
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from dynamokv.config.parsing import accepts, text, unquoted
from dynamokv.errors import repr_of
from dynamokv.ports import StorageEngine
from dynamokv.util.interrupts import raise_interrupt

type EngineSetting = Callable[[Path], StorageEngine] | str | None

ENTRY_POINTS: Final = "dynamokv.engines"
"""The group of entry points in which another package can register its engines."""

LSM: Final = "lsm"
MEMORY: Final = "memory"
ROCKSDB: Final = "rocksdb"
BUILT_IN: Final = (LSM, MEMORY, ROCKSDB)

_CLASSES: Final = {
    "dynamokv.storage.lsm.engine.LSMEngine": LSM,
    "dynamokv.storage.lsm.small_space.SmallSpaceEngine": LSM,
    "dynamokv.storage.memory.MemoryEngine": MEMORY,
    "dynamokv.storage.memory.BoundedMemoryEngine": MEMORY,
    "dynamokv.storage.rocksdb.RocksDBEngine": ROCKSDB,
}

_FORMS: Final = (
    "must be 'lsm', 'memory', 'rocksdb', a path such as 'myapp.store.MyEngine', the name of an "
    f"entry point in {ENTRY_POINTS!r}, or a class or function that takes the data directory"
)


def engine(value: Any) -> Any:
    """Parse the setting without importing anything. Raises ``ValueError``."""
    if isinstance(value, str) and (word := unquoted(text(value))):
        return word.lower() if word.lower() in BUILT_IN else word
    if isinstance(value, type) and name_of(value) == MEMORY:
        return MEMORY  # that class takes no directory
    # Accept any factory whose signature takes one argument, the directory. It is not called here.
    if accepts(value, None):
        return value
    raise ValueError(f"{_FORMS}, not {repr_of(value)}")


def imported_engine(value: Any) -> Any:
    """Parse the setting, and import what it names. The result is the name of a built-in engine, or
    a factory. Raises ``ValueError``."""
    word = engine(value)
    if not isinstance(word, str) or word in BUILT_IN:
        return word
    load = _loader(word)
    try:
        found = load()
    except Exception as error:  # the module's own code may raise anything
        raise_interrupt(error)  # raises it again if it came from a signal handler
        raise ValueError(
            f"{word!r} cannot be imported ({type(error).__name__}: {error}): check the name, and "
            "that its package is installed or on PYTHONPATH"
        ) from error
    if not callable(found):
        raise ValueError(f"{word!r} is {found!r}: name the class or function of the engine")
    return engine(found)


def _import(path: str) -> Any:
    module, _, name = path.rpartition(":" if ":" in path else ".")
    return reduce(getattr, name.split("."), import_module(module))


def _loader(name: str) -> Callable[[], Any]:
    """A function that imports the named engine. The name is first looked up among the entry points,
    because the name of an entry point may contain dots, just like an import path."""
    from importlib.metadata import entry_points  # few members need it

    installed = entry_points(group=ENTRY_POINTS)
    found = {point.value: point for point in installed.select(name=name)}
    if len(found) > 1:
        raise ValueError(f"{name!r} is registered twice: use one of the paths {sorted(found)}")
    if found:
        [point] = found.values()
        return point.load
    if ("." in name or ":" in name) and name.replace(":", "_", 1).replace(".", "_").isidentifier():
        return partial(_import, name)
    raise ValueError(f"{_FORMS}, not {name!r} (installed: {sorted(installed.names) or 'none'})")


def name_of(setting: EngineSetting) -> str | None:
    """The name of a built-in engine, or the import path of a custom engine's class. None if the
    setting is a factory function, because its class is unknown until the function is called."""
    while isinstance(setting, partial):
        setting = setting.func
    if isinstance(setting, type):
        path = f"{setting.__module__}.{setting.__name__}"
        return _CLASSES.get(path, path)
    return None if callable(setting) else setting or LSM


def short_name(name: str) -> str:
    """An engine's name without its module. Engines are identified by this short name, because the
    module of a script is called ``__main__`` in one process and something else in the next."""
    return name.rpartition(".")[2]
