"""The command line as ``manage.py dynamokv`` runs it within a Django project, here called a *site*.

Rules:
    - The site's settings name the ring, so no command takes the argument RING.
    - The argument KEY is the key as the site's code passes it to Django's cache, before the cache
      adds a prefix and a version. With ``--bucket`` or ``--atomic``, KEY is instead the *stored
      key*: the key in the ring, as the commands ``top`` and ``buckets`` print it.
"""

from __future__ import annotations

import argparse
import sys
import warnings
from collections.abc import Callable, Sequence
from functools import partial
from os import fsencode
from typing import Any, Final
from urllib.parse import quote

from dynamokv.cli import connection
from dynamokv.cli.commands import COMMANDS, _Parser, command_in, run_parsed
from dynamokv.cli.key_arguments import names_key_kind
from dynamokv.cli.text import printable, quoted
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.errors import UsageError
from dynamokv.util.classes import NamedTuple

_WITHOUT_RING: Final = (
    "demo",
    "member",
    "drain",
    "backups",
    "verify",
    "keygen",
    "inspect",
    "abandon",
    "rescue",
)
_OF_KEYS: Final = ("get", "watch", "put", "delete", "keys", "explain")

SITE_COMMANDS: Final = tuple(it for it in COMMANDS if it.name not in _WITHOUT_RING)


class SiteCache(NamedTuple):
    """How a site reaches its ring, and stores the entries of one cache in an atomic bucket."""

    config: ClientConfig | NodeConfig
    bucket: str
    stored_key: Callable[[str], str]
    stored_value: Callable[[Any], Any]


type CacheOf = Callable[[str | None, bool, int | None], SiteCache]
"""Finds a cache by the options ``--cache``, ``--session`` and ``--version``."""


class _SiteParser(_Parser):
    """Leaves out the arguments that name a ring."""

    def add_argument(self, *names: Any, **options: Any) -> Any:
        if options.get("help") == connection.RING or names == ("--config",):
            return None
        return super().add_argument(*names, **options)


def main(argv: Sequence[str], cache_of: CacheOf) -> int:
    """Run one command. Returns its exit status."""
    return run_parsed(partial(_parse, argv, cache_of))


def _parse(argv: Sequence[str], cache_of: CacheOf) -> argparse.Namespace:
    arguments = _site_parser(command_in(argv)).parse_args(argv)
    cache = cache_of(arguments.cache, arguments.session, arguments.version)
    directory = getattr(cache.config, "data_dir", None)
    # ``-`` is the command line's word for a ring that the settings name.
    ring = f"dynamokv://{quote(fsencode(directory.absolute()))}" if directory else "-"
    # Fill in the arguments that the parser has left out. Depending on the command, the argument for
    # the ring is called ``ring``, ``address`` or ``addresses``.
    vars(arguments).update(ring=ring, address=ring, addresses=[ring])
    # ``site`` carries the site's connection settings, which the command then connects with.
    vars(arguments).update(config=None, site=cache.config)
    if arguments.command not in _OF_KEYS:
        return arguments
    # If no option asks for a stored key, an ordered item or a counter, KEY is a key of Django's
    # cache, and is converted to its stored key. ``put`` then encodes its value with
    # ``stored_value``.
    if arguments.bucket is None and not (arguments.atomic or names_key_kind(arguments)):
        with warnings.catch_warnings(action="ignore"):  # of keys that memcached would refuse
            if arguments.command == "keys":
                arguments.prefix = _stored_prefix(cache, arguments.prefix)
            else:
                arguments.key = _stored_key(cache, arguments.key)
        vars(arguments).update(bucket=cache.bucket, atomic=True, stored_value=cache.stored_value)
    elif arguments.session or arguments.version is not None:
        raise UsageError("--bucket and --atomic name a stored key: omit --session and --version")
    arguments.bucket = arguments.bucket or ""
    return arguments


def _stored_key(cache: SiteCache, key: str) -> str:
    prefix = cache.stored_key("")
    stored = cache.stored_key(key)
    if prefix and key.startswith(prefix):
        hint = f"dynamokv: the cache adds {prefix} itself: omit it, unless your key has it too"
        print(printable(hint), file=sys.stderr)
    return stored


def _stored_prefix(cache: SiteCache, prefix: str) -> str:
    stored = _stored_key(cache, prefix)
    if not cache.stored_key(prefix + "x").startswith(stored):
        raise UsageError(
            "the cache does not store these keys under a common prefix, as when its KEY_FUNCTION "
            f"hashes them: list the stored keys with --bucket={quoted(cache.bucket)} --atomic"
        )
    return stored


def _site_parser(chosen: str | None = None) -> argparse.ArgumentParser:
    parser = _Parser(prog="manage.py dynamokv", allow_abbrev=False)
    parser.set_defaults(session=False, version=None)
    commands = parser.add_subparsers(
        dest="command", metavar="COMMAND", required=True, parser_class=_SiteParser
    )
    for command in SITE_COMMANDS:
        own = command.add_to(commands, chosen)
        own.add_argument("--cache", metavar="ALIAS", help="the name of the cache in CACHES")
        own.add_argument("--settings", "--pythonpath", help=argparse.SUPPRESS)  # Django's own
        if command.name in _OF_KEYS:
            own.set_defaults(bucket=None)
            own.add_argument("--version", type=int, metavar="N", help="as for cache.get")
            own.add_argument("--session", action="store_true", help="the key is a session id")
    return parser
