"""The setting ``engine``: the names of the built-in engines, and the import of any other.

A path or an entry point is imported when the settings are made, on the caller's thread. Importing
it when the store opens could deadlock, because that happens on another thread. If the engine's
module calls ``join`` while it is being imported, that thread would wait for ever for the import to
end.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial, reduce
from importlib import import_module
from pathlib import Path
from typing import Any, Final, TypeAlias

from dynamokv.config.parsing import accepts, text, unquoted
from dynamokv.errors import repr_of
from dynamokv.ports import StorageEngine
from dynamokv.util.interrupts import raise_interrupt

EngineSetting: TypeAlias = Callable[[Path], StorageEngine] | str | None

ENTRY_POINTS: Final = "dynamokv.engines"
"""The group in which a package registers its engines."""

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
    # Any factory will do whose signature takes one argument, the directory. It is not called here.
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
        raise_interrupt(error)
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
    """An entry point comes first, because its name may have dots too."""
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
    """The name of a built-in engine, or the path of another one's class. None for a function,
    because only its result shows the class."""
    while isinstance(setting, partial):
        setting = setting.func
    if isinstance(setting, type):
        path = f"{setting.__module__}.{setting.__name__}"
        return _CLASSES.get(path, path)
    return None if callable(setting) else setting or LSM


def short_name(name: str) -> str:
    """The name without its module, which is what identifies an engine. The module of a script is
    ``__main__`` in one process and not in the next."""
    return name.rpartition(".")[2]
