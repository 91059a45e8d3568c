"""``dynamokv leave``: a member gives its data to the others, and leaves the ring for good."""

from __future__ import annotations

import argparse

from dynamokv import UsageError
from dynamokv.cli import change, connection

HELP = "let a member leave the ring for good, after the others have its data"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    change.add_arguments(parser)
    parser.add_argument(
        "member", nargs="?", metavar="MEMBER", help="address or id; default: the one at ADDRESS"
    )


def run(arguments: argparse.Namespace) -> int:
    """Return when the member has left."""
    if not arguments.member and len(connection.addresses_in([arguments.address])) != 1:
        raise UsageError(
            f"{arguments.address} is not one member's address: add the MEMBER to leave"
        )
    member = arguments.member or arguments.address
    return change.run(
        arguments,
        lambda client: client.leave(member, timeout=arguments.timeout),
        f"{member} has left the ring: stop it, and delete its data directory",
    )
