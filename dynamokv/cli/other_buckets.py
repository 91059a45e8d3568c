"""The hint of a command that has found nothing: where it has looked, and which buckets have keys.

Adapters keep their entries in atomic buckets, of which an operator may not know. The hint goes to
stderr, and changes no exit status, so that scripts are not affected.
"""

from __future__ import annotations

import argparse
import shlex
import sys
from os import fsdecode, fsencode
from typing import Final

from dynamokv import Overloaded, QuorumError
from dynamokv.api.internals import Internals
from dynamokv.backup.exchange.entries import bucket_scope
from dynamokv.cli.connection import Store
from dynamokv.cli.text import printable
from dynamokv.wire.stored.keys import atomic_name

SAMPLE_KEYS: Final = 4096
"""Buckets are looked for among this many keys, so that a miss stays quick in a large ring."""

PAGE_MS: Final = 2000
"""The wait for a page of those keys. Other partitions than that of the key may be unavailable."""

SHOWN_MAX: Final = 8
"""Buckets that fit into a line or two."""

_INTERNAL: Final = b"dynamokv."


def explain_miss(
    client: Store, arguments: argparse.Namespace, missing: str, *, always: bool = False
) -> None:
    """Say what is ``missing`` in the bucket of the arguments, if other buckets have keys."""
    own = bucket_scope(Internals(client).scope, fsencode(arguments.bucket), arguments.atomic).prefix
    others = _others(client, own)
    if others or always:
        print(printable(f"dynamokv: {missing} with {_options(own)}{others}"), file=sys.stderr)


def _others(client: Store, own: bytes) -> str:
    try:
        found = Internals(client).bucket_prefixes(SAMPLE_KEYS, PAGE_MS)
    except (QuorumError, Overloaded) as error:
        return f". Other buckets (--bucket, --atomic) cannot be listed: {error}"
    others = [it for it in found - {own} if not it.startswith(_INTERNAL, 1)]
    others.sort(key=lambda it: (it[1:] != own[1:], it[1:], it))
    shown = [*map(_options, others[:SHOWN_MAX]), *(["and more"] if others[SHOWN_MAX:] else [])]
    return f". Other buckets have keys: {', '.join(shown)}" if shown else ""


def _options(prefix: bytes) -> str:
    """The options that select a bucket."""
    name = prefix[1:]
    bucket = f"--bucket {shlex.quote(fsdecode(name))}" if name else "no --bucket"
    if prefix != atomic_name(name, b""):
        return bucket
    return f"{bucket} --atomic" if name else "--atomic"
