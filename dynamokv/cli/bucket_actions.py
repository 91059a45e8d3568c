"""What the commands ``index`` and ``feed`` share: ``RING ACTION NAME --bucket BUCKET``.

Rules:
    - ``--bucket`` has no default. Otherwise a command in which it was forgotten would act on the
      unnamed bucket, and succeed.
    - An option of another action is refused. Otherwise ``check --unique`` would ignore
      ``--unique``, and its user would believe that uniqueness was tested.
    - Indexes and feeds cover only atomic keys. So a command warns if the bucket has ordinary ones.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from os import fsencode
from typing import Final

from dynamokv import Overloaded, QuorumError, UsageError
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.bulk.bucket_scope import bucket_scope
from dynamokv.cli import connection
from dynamokv.cli.other_buckets import PAGE_MS, SAMPLE_KEYS
from dynamokv.util.classes import NamedTuple

EXIT_INCOMPLETE: Final = 4
"""Exit status for an index that lacks items, or a feed that lacks changes. It differs from the
status of an error, so that a script can tell the two apart."""


class BucketActions(NamedTuple):
    """The actions of one command.

    Attributes:
        noun: what they act on, such as "index".
        example: a name and a bucket, for error messages.
        options: each action with its own options. ``list`` is the default, and takes no name.
    """

    noun: str
    example: str
    options: Mapping[str, Sequence[str]]

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        """Add the ring, the action, the name and ``--bucket``."""
        connection.add_ring(parser)
        add = parser.add_argument
        actions = f"{self._in_words} (default: list)"
        add("action", nargs="?", default="list", metavar="ACTION", help=actions)
        add("name", nargs="?", metavar="NAME", help=f"the name of the {self.noun}")
        add_bucket(parser, required=False)

    def check(self, arguments: argparse.Namespace) -> None:
        """Raise ``UsageError`` unless the arguments fit their action."""
        if (action := arguments.action) not in self.options:
            raise UsageError(f"after the ring comes {self._in_words}, not {action!r}")
        for other, options in self.options.items():
            for it in options:
                value = vars(arguments)[it]
                if value is not None and value is not False and it not in self.options[action]:
                    option = it.replace("_", "-")
                    raise UsageError(f"--{option} belongs to {other}, not to {action}")
        if action == "list" and arguments.name is not None:
            raise UsageError("list takes no NAME: select a bucket with --bucket")
        if action != "list" and None in (arguments.name, arguments.bucket):
            raise UsageError(f"name the {self.noun} and its bucket, as in: {action} {self.example}")

    @property
    def _in_words(self) -> str:
        *others, last = self.options
        return f"{', '.join(others)} or {last}"


def add_bucket(parser: argparse.ArgumentParser, *, required: bool) -> None:
    """Add ``--bucket``. The bucket is always atomic, so ``--atomic`` is accepted but ignored."""
    parser.add_argument(
        "--bucket", required=required, metavar="NAME", help="the atomic bucket; '' has no name"
    )
    parser.add_argument("--atomic", action="store_true", help=argparse.SUPPRESS)


def warn_of_ordinary_keys(
    client: connection.Store, arguments: argparse.Namespace, subject: str
) -> None:
    """Warn if a sample of the ring's keys shows that the bucket of ``--bucket`` has ordinary
    keys."""
    ring = Internals(client)
    name = fsencode(arguments.bucket)
    with suppress(QuorumError, Overloaded):
        if bucket_scope(ring.scope, name, atomic=False).prefix in ring.bucket_prefixes(
            SAMPLE_KEYS, PAGE_MS
        ):
            print(
                f"dynamokv: this bucket has ordinary keys, and {subject} covers only atomic ones: "
                "write them with --atomic, as in `import --atomic`, or with kv.atomic()",
                file=sys.stderr,
            )
