"""The command ``query``: the items that have a value in a stored index.

Rules:
    - A shell passes only text, but the number 18 and the text "18" differ in an index. So a word
      that looks like a number, a date, a time or a UUID is converted to one (``sort_keys.py``). If
      nothing matches, the command says which words it has converted.
    - Matches are printed as they come, so that a result of any size needs the same memory.
    - The cursor of the next page goes to stderr, so that stdout has only matches.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Iterable
from itertools import chain, islice
from typing import Any, Final

from dynamokv import IndexMatch
from dynamokv.api.ordered.sort_keys import SortKeyPart
from dynamokv.bulk.plain_values import JSON_TYPES, plain
from dynamokv.cli import connection
from dynamokv.cli.bucket_actions import add_bucket
from dynamokv.cli.indexes import bucket_with_index, item_named
from dynamokv.cli.key_arguments import parse_limit
from dynamokv.cli.sort_keys import parse_parts
from dynamokv.cli.text import printable, quoted

_BOUNDS: Final = {
    "equals": "equal to this",
    "prefix": "that begin with this text, or with these parts",
    "start": "from this one on",
    "stop": "below this one",
    "through": "up to and including this one",
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    connection.add_ring(parser)
    parser.add_argument("name", metavar="INDEX", help="the name of the index")
    parser.add_argument(
        "wanted",
        metavar="VALUE",
        help="the value to look up: 18, 2027-01-09, 2027-01-09T12:00Z, a UUID, text, or "
        "'\"text in quotes\"'. Commas separate the parts of a tuple. Bounds are written alike",
    )
    add_bucket(parser, required=True)
    for name, about in _BOUNDS.items():
        parser.add_argument(f"--{name}", metavar="SORT_KEY", help=f"only sort keys {about}")
    parser.add_argument(
        "--text", action="store_true", help="take the value and the bounds as text, as they are"
    )
    parser.add_argument("--reverse", action="store_true", help="print the greatest sort key first")
    parser.add_argument(
        "--limit",
        type=parse_limit,
        metavar="N",
        help="stop after N items, and print the next cursor",
    )
    parser.add_argument("--after", metavar="CURSOR", help="go on behind this cursor")
    parser.add_argument(
        "--timeout",
        type=connection.seconds,
        metavar="TIME",
        help="how long to wait for each page, and for an index that is still building",
    )


def run(arguments: argparse.Namespace) -> int:
    given = {name: getattr(arguments, name) for name in ("wanted", *_BOUNDS)}
    words = {name: word for name, word in given.items() if word is not None}
    values: dict[str, Any] = {name: _value(word, arguments.text) for name, word in words.items()}
    # The words that were read as numbers, times or the like, for the hint at the end.
    typed = [word for name, word in words.items() if word != values[name] and '"' not in word]
    with connection.connected(arguments, [arguments.ring]) as client:
        matches = bucket_with_index(client, arguments).query(
            arguments.name,
            values.pop("wanted"),
            **values,
            after=arguments.after,
            reverse=arguments.reverse,
            timeout=arguments.timeout,
            # Ask for one match more than is printed, to learn whether another page follows.
            limit=arguments.limit and min(arguments.limit + 1, sys.maxsize),
        )
        first = [*islice(matches, 1)]  # so that an error does not follow an opening bracket
        last = _print(islice(chain(first, matches), arguments.limit), arguments.json)
        if last and next(matches, None):
            print(f"dynamokv: there are more: add --after {last.cursor}", file=sys.stderr)
    if typed and not last:
        hint = (
            f"dynamokv: nothing matches, and {' and '.join(map(quoted, typed))} did not count as "
            "plain text: if the index has text, use double quotes, as in '\"18\"', or add --text"
        )
        print(printable(hint), file=sys.stderr)
    return 0


def _value(word: str, is_text: bool) -> SortKeyPart:
    parts = (word,) if is_text or not word else parse_parts(word)
    return parts[0] if len(parts) == 1 else parts


def _print(matches: Iterable[IndexMatch[Any]], as_json: bool) -> IndexMatch[Any] | None:
    """Print a line for each match, or one JSON array. Returns the last match."""
    last = None
    print(end="[" if as_json else "")
    for match in matches:
        value = plain(match.value, JSON_TYPES, lenient=True)
        if as_json:
            keys = plain({"partition_key": match.partition_key, "key": match.key}, JSON_TYPES)
            print(
                ", " if last else "",
                json.dumps(keys | {"value": value, "cursor": match.cursor}),
                sep="",
                end="",
            )
        else:
            print(item_named(match.partition_key, match.key), json.dumps(value), sep="\t")
        last = match
    print(end="]\n" if as_json else "")
    return last
