"""The ``Scope`` of a member or a client, from which the scopes of all its buckets are derived.

A scope holds the settings of a bucket (``plumbing/calls.py``). Any atomic write may turn out to
need a transaction, whose steps are atomic requests again. So ``atomic_request`` and the code of
transactions would have to import each other. To avoid that cycle, the scope carries the function
that makes such a write, ``indexed_write``.
"""

from __future__ import annotations

from typing import Any

from dynamokv.api.plumbing.calls import (
    PROCESS_COPIES,
    PROCESS_LOOKUPS,
    SYSTEM_CLOCK,
    Lookups,
    Scope,
)
from dynamokv.api.plumbing.known_catalogs import Catalogs
from dynamokv.api.plumbing.pending_writes import PendingWrites
from dynamokv.api.serializers.values import CBOR
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.ports import Clock


def scope_of(config: NodeConfig | ClientConfig, clock: Clock = SYSTEM_CLOCK) -> Scope:
    """The defaults of a member or a client. Only a simulated process passes its own ``clock``."""
    # All handles of a process share the registry of ``max_stale`` caches (``copies``), and the
    # counts of cache hits (``lookups``). A simulated process gets its own.
    scope = Scope(
        level=int(config.consistency),
        budget_ms=max(1, round(config.request_timeout * 1000)),
        serializer=CBOR if config.serializer is None else config.serializer,
        clock=clock,
        copies=PROCESS_COPIES if clock is SYSTEM_CLOCK else {},
        copy_limits=(config.local_copies_max, config.local_copies_bytes_max),
        lookups=PROCESS_LOOKUPS if clock is SYSTEM_CLOCK else Lookups(),
        cluster=config.cluster,
    )
    return keeping_indexes(scope)


def keeping_indexes(scope: Scope) -> Scope:
    """These settings, with what one handle needs to write buckets with indexes."""
    return scope._replace(
        catalogs=Catalogs(), pending=PendingWrites(), indexed_write=_indexed_write
    )


def _indexed_write(*arguments: Any) -> Any:
    from dynamokv.api.indexes.indexed_writes import IndexedWrite  # few applications need it

    return IndexedWrite(*arguments)
