"""Targets that people write: settings, lists of keys, and files to import."""

from __future__ import annotations

import io
import tempfile
import weakref
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv import config
from dynamokv.api.plumbing.calls import Scope
from dynamokv.config.sources import decoded
from dynamokv.errors import ConfigError, UsageError
from dynamokv.import_export import imports
from dynamokv.import_export.readers.file_input import InvalidEntry, content_of
from dynamokv.import_export.siblings import rows_of
from dynamokv.security.keyring import read_authorized
from dynamokv.security.secret import Secret

OBJECTS: Final = ("engine", "serializer")
SETTINGS: Final = {
    name: parse for name, parse in config.settings._NODE_PARSERS.items() if name not in OBJECTS
}


def settings(data: bytes) -> None:
    """``name=value`` on each line, as in the environment: each value is refused, or is accepted
    again as it was understood."""
    for line in data.decode("utf-8", "surrogateescape").split("\n"):
        name, _, value = line.partition("=")
        if name in SETTINGS:
            with suppress(ValueError):
                understood = SETTINGS[name](value)
                assert SETTINGS[name](understood) == understood


class File:
    """A TOML file is refused, or its settings are."""

    def __init__(self) -> None:
        with tempfile.NamedTemporaryFile(suffix=".toml", delete=False) as file:
            self._path = Path(file.name)
        weakref.finalize(self, self._path.unlink)

    def __call__(self, data: bytes) -> None:
        """Load it."""
        self._path.write_bytes(data)
        with suppress(ConfigError):
            config.NodeConfig.load(self._path)


def keys(data: bytes) -> None:
    """A list of authorized keys, or a secret."""
    with suppress(ValueError):
        read_authorized(decoded(data))
    with suppress(ValueError):
        Secret.parse(decoded(data))


def imported(format: str) -> Callable[[bytes], None]:
    """A file to import: its entries become rows, until one is refused."""

    def run(data: bytes) -> None:
        with suppress(InvalidEntry, UsageError):
            list(rows_of(Scope(), imports._READERS[format](content_of(io.BytesIO(data))), {}))

    return run
