"""``manage.py dynamokv COMMAND``: the command line, with the settings and keys of the site's cache.

The cache itself is never opened, because on a single host that would start the member.
"""

from __future__ import annotations

import argparse
import sys
from contextlib import redirect_stderr, redirect_stdout
from importlib import import_module
from typing import Any

from django.conf import settings
from django.core.cache import DEFAULT_CACHE_ALIAS, caches
from django.core.management.base import BaseCommand, CommandError
from django.utils.module_loading import import_string

from dynamokv.cli import site
from dynamokv.contrib.django.cache import DynamoCache, bucket_name
from dynamokv.errors import ConfigError


class DynamoKVCommand(BaseCommand):  # type: ignore[misc]  # Django has no annotations
    """Passes its arguments on. It skips the system checks, which import all of the site."""

    help = "Run a command of dynamokv on the ring of this site's cache."
    requires_system_checks = ()

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        """Take everything from the name of the command on."""
        names = ", ".join(command.name for command in site.SITE_COMMANDS)
        parser.add_argument("args", nargs=argparse.REMAINDER, metavar="COMMAND ...", help=names)

    def handle(self, *args: str, **options: Any) -> None:
        """Run the command. If it fails, ``call_command`` raises ``CommandError``."""
        with (
            redirect_stdout(options.get("stdout") or sys.stdout),
            redirect_stderr(options.get("stderr") or sys.stderr),
        ):
            code = site.main(args, _cache_of)
        if code and self._called_from_command_line:
            sys.exit(code)
        if code:
            raise CommandError(f"the command has exited with status {code}", returncode=code)


Command = DynamoKVCommand


def _cache_of(alias: str | None, is_session: bool, version: int | None) -> site.SiteCache:
    """How to reach the ring of a cache, and how that cache stores keys and values. The arguments
    are the options ``--cache``, ``--session`` and ``--version``."""
    backends = {name: import_string(entry["BACKEND"]) for name, entry in caches.settings.items()}
    ours = [name for name, cls in backends.items() if DynamoCache in getattr(cls, "__mro__", ())]
    if alias is None and is_session:
        alias = settings.SESSION_CACHE_ALIAS
    elif alias is None:
        alias = ours[0] if len(ours) == 1 else DEFAULT_CACHE_ALIAS
    if alias not in ours:
        cure = f"pass --cache with one of {ours}" if ours else "set the BACKEND of one"
        raise ConfigError(f"CACHES has no dynamokv cache named {alias!r}: {cure}")
    cache = caches[alias]
    prefix = _session_prefix() if is_session else ""
    # ``_source.config`` gives the settings with which a command reaches the ring without starting a
    # member. ``_key`` and ``_dump`` are the backend's own encodings.
    return site.SiteCache(
        config=cache._source.config(),
        bucket=bucket_name(cache.key_prefix),
        stored_key=lambda key: cache._key(prefix + key, version),
        stored_value=cache._dump,
    )


def _session_prefix() -> str:
    engine = settings.SESSION_ENGINE
    prefix: str | None = getattr(import_module(engine).SessionStore, "cache_key_prefix", None)
    if prefix is None:
        raise ConfigError(f"SESSION_ENGINE {engine!r} keeps no sessions in a cache: omit --session")
    return prefix
