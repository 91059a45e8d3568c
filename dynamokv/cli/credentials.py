"""Secrets and passwords on the command line.

If a user forgets one argument, a URL with a secret may land in the place of a file or a key. The
command would then print the secret in an error, or name a file after it. So the parser refuses a
word that contains a secret or a password. The exceptions are the arguments that expect such a URL,
and the value that ``put`` stores. The parser checks every argument, so a new option is protected
automatically.
"""

from __future__ import annotations

import argparse
import re
from typing import Final
from urllib.parse import unquote

from dynamokv.config.url import is_url
from dynamokv.security.secret import SECRET_PREFIX, masked

_SECRET: Final = re.compile(rf"(?is){SECRET_PREFIX}[a-z0-9]{{28}}|dynamokv:/.*\Wsecret=")
"""Matches a secret, even if only its first half is there, and a URL with a secret. The prefix alone
is not enough, because a file may be named ``dynamokv-secret-production``."""

_PASSWORD: Final = re.compile(r"(?is)\b(dynamokv|rediss?|unix|s3)://([^/]*:.*@|.*password=)")
"""Matches a password in a URL, but only for the schemes that commands connect to. A URL with
another scheme is allowed, because it may be the key of a cache entry."""

_CREDENTIALS_IN_URL: Final = re.compile(r"(?<=://)\S+(?=@)|(?<=password=)[^\s&]+")
"""The parts of a URL that an error message masks."""

_RINGS: Final = frozenset({"ring", "address", "addresses", "url"})
"""The ``dest`` of each argument that may take the URL of a ring, with its secret."""

_SERVERS: Final = frozenset({"ring", "file", "target"})
"""The ``dest`` of each argument that may take the URL of a server, with its password. ``ring`` is
among them because ``import`` accepts a Redis URL in that position."""


def why_misplaced(argument: argparse.Action, word: str) -> str:
    """Why this argument must not get this word; empty if it may."""
    # An argument with a ``type`` is never allowed a secret or a password, because the conversion
    # may change the word. For example, ``Path`` would turn ``://`` into ``:/``, and the password
    # would then no longer be masked in errors.
    dest = argument.dest if argument.type is None else ""
    if dest == "value" or (dest in _RINGS and is_url(word)):
        return ""
    if _SECRET.search(unquote(word)):
        return (
            "it was given a ring's secret: pass that in the URL that names the ring, which comes "
            "first, or in the file of --secret-file"
        )
    # A password is allowed only if the URL is at the start of the word, and the argument names a
    # server.
    if (found := _PASSWORD.search(word)) and (dest not in _SERVERS or found.start()):
        return "it was given a URL with a password, which it cannot use: is a word missing?"
    return ""


def without_credentials(message: str) -> str:
    """An error message with its secrets and passwords masked. Despite ``why_misplaced``, a message
    can contain them: it may quote a URL, or a word that belongs to no argument."""
    return _CREDENTIALS_IN_URL.sub("...", masked(message))
