"""Secrets and passwords on the command line.

A word that has one is accepted only as a URL, by an argument that reads such URLs, or as the value
of ``put``. The parser refuses it everywhere else, before any command can print it, or name a file,
a bucket or a ring after it. So a new option is safe without any code of its own.
"""

from __future__ import annotations

import argparse
import re
from typing import Final
from urllib.parse import unquote

from dynamokv.config.url import is_url
from dynamokv.security.secret import SECRET_PREFIX, masked

_SECRET: Final = re.compile(rf"(?is){SECRET_PREFIX}[a-z0-9]{{28}}|dynamokv:/.*\Wsecret=")
"""Half of a secret's letters count as one. A file may be named ``dynamokv-secret-production``."""

_PASSWORD: Final = re.compile(r"(?is)\b(dynamokv|rediss?|unix|s3)://([^/]*:.*@|.*password=)")
"""Only in URLs that commands read. Any other one may be the key of a cache entry."""

_SHOWN: Final = re.compile(r"(?<=://)\S+(?=@)|(?<=password=)[^\s&]+")

_RINGS: Final = frozenset({"ring", "address", "addresses", "url"})
_SERVERS: Final = frozenset({"ring", "file", "target"})
"""The arguments that read URLs, by their ``dest``. ``import`` takes Redis in place of a ring."""


def why_misplaced(argument: argparse.Action, word: str) -> str:
    """Why this argument must not get this word; empty if it may."""
    # An argument that converts its word gets no exemption. A ``Path`` would turn ``://`` into
    # ``:/``, and the password would then no longer be masked in errors.
    dest = argument.dest if argument.type is None else ""
    if dest == "value" or (dest in _RINGS and is_url(word)):
        return ""
    if _SECRET.search(unquote(word)):
        return (
            "it was given a ring's secret: pass that in the URL that names the ring, which comes "
            "first, or in the file of --secret-file"
        )
    # A password is allowed only if the word begins with its URL, and the argument names a server.
    if (found := _PASSWORD.search(word)) and (dest not in _SERVERS or found.start()):
        return "it was given a URL with a password, which it cannot use: is a word missing?"
    return ""


def without_credentials(message: str) -> str:
    """An error message with its secrets and passwords masked. It may quote a URL, or a word that
    belongs to no argument."""
    return _SHOWN.sub("...", masked(message))
