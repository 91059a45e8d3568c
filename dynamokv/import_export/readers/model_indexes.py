"""The secondary indexes of a NoSQL Workbench model, as commands that create them.

NoSQL Workbench is AWS's design tool for DynamoDB, and a *model* is a file that it saves. An import
only logs the commands, and creates no index. A stored index makes each write of its bucket a
transaction, and the user has to decide whether the index is worth that cost.
"""

from __future__ import annotations

from collections.abc import Iterator
from os import fsdecode
from typing import Any, Final

from dynamokv.api.plumbing.calls import Key
from dynamokv.import_export.advice import option, shell_word
from dynamokv.util.logs import get_logger

INDEX_LISTS: Final = ("GlobalSecondaryIndexes", "LocalSecondaryIndexes")
"""The members of a model's table that define indexes."""

_log = get_logger("dynamokv.backup")


def declared_keys(found: Any) -> tuple[str, ...]:
    """The partition key and any sort key of a model's table or index."""
    match found:
        case {"KeyAttributes": {"PartitionKey": {"AttributeName": str(key)}} as attributes}:
            match attributes:
                case {"SortKey": {"AttributeName": str(sort)}} if sort:
                    return key, sort
            return (key,)
    return ()


def declared_indexes(table: dict[str, Any]) -> Iterator[tuple[str, tuple[str, ...]]]:
    """The name and the keys of each index of a model's table."""
    for member in INDEX_LISTS:
        for index in table[member] if type(table.get(member)) is list else ():
            if (keys := declared_keys(index)) and type(index.get("IndexName")) is str:
                yield index["IndexName"], keys


def offer_indexes(indexes: dict[str, tuple[str, ...]], bucket: Key, atomic: bool) -> None:
    """Log a command for each of these indexes, by name."""
    if indexes:
        _log.warning(
            "the model defines indexes, which an import does not create%s:",
            "" if atomic else ". Import it with --atomic, because only atomic buckets have indexes",
        )
    place = option("--bucket", bucket if isinstance(bucket, str) else fsdecode(bucket))
    for name, keys in indexes.items():
        # ``--field`` and ``--sort-by`` read a dot in a name as a path to a nested field, and
        # ``--sort-by`` refuses a leading minus sign.
        if any("." in key for key in keys) or any(key.startswith("-") for key in keys[1:]):
            _log.warning("%r needs a function, because %r would not be read as names", name, keys)
        else:
            options = " ".join([place, *map(option, ("--field", "--sort-by"), keys)])
            word = ("-- " if name.startswith("-") else "") + shell_word(name)
            _log.warning('python -m dynamokv index "$RING_URL" create %s %s', options, word)
