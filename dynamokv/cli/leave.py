"""``dynamokv leave``: a member gives its data to the others, and leaves the ring for good."""

from __future__ import annotations

import argparse

import dynamokv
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
    member = arguments.member or arguments.address

    def leave(store: connection.Store) -> None:
        if not isinstance(store, dynamokv.Client):
            if arguments.member:
                raise dynamokv.UsageError(
                    "through a directory, only its own member can leave: leave MEMBER out, or "
                    "give a host:port as ADDRESS"
                )
            store.leave(timeout=arguments.timeout)
        elif arguments.member or len(connection.addresses_in([member])) == 1:
            store.leave(member, timeout=arguments.timeout)
        else:
            raise dynamokv.UsageError("ADDRESS is not a single host:port: add the MEMBER to leave")

    name = member if arguments.member or connection.addresses_in([member]) else "the member"
    return change.run(
        arguments, leave, f"{name} has left the ring: stop it, and delete its data directory"
    )
