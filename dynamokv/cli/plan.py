"""``dynamokv plan``: what would move if members left or joined."""

from __future__ import annotations

import argparse

from dynamokv.cli import connection
from dynamokv.cli.text import show, table

HELP = "show how many copies would move if members left or joined; changes nothing"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    parser.add_argument(
        "address",
        nargs="?",
        default=connection.FROM_SETTINGS,
        metavar="ADDRESS",
        help=connection.RING,
    )
    connection.add_arguments(parser)
    parser.add_argument(
        "--leaving", nargs="+", default=[], metavar="MEMBER", help="members: addresses or ids"
    )
    parser.add_argument("--joining", type=int, default=0, metavar="N", help="new members")


def run(arguments: argparse.Namespace) -> int:
    """Print the copies that each member would get."""
    with connection.connected(arguments, [arguments.address]) as client:
        plan = client.plan(arguments.leaving, arguments.joining)
    lines = [f"{plan['moving']} of {plan['of']} copies would move"]
    if plan["copies"]:
        rows = [(name, str(count)) for name, count in sorted(plan["copies"].items())]
        lines += table([("to", "copies"), *rows])
    show(arguments, "\n".join(lines), plan)
    return 0
