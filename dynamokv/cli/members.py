"""Commands that change the membership: ``plan``, ``leave``, ``stay``, ``remove``, ``recover``,
``drop-region``, ``regroup``, ``change-n`` and ``finish-upgrade``.

A command connects as a client, and any member serves it. The change continues if the command is
interrupted.
"""

from __future__ import annotations

import argparse
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final, TextIO

import dynamokv
from dynamokv import limits
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.cli import connection
from dynamokv.cli.status import change_text, pace_text
from dynamokv.cli.text import ProgressBar, show, size, table
from dynamokv.protocol.membership.leaving.lost_owners import recover_command
from dynamokv.runtime.reports.verdict import region_notices
from dynamokv.wire.status import Status, StatusOfChange

POLL_SECONDS: Final = 0.5
"""Interval at which the progress bar polls the status."""

WATCH_SECONDS: Final = 10.0
"""How long ``recover`` watches the members that are down before it gives them up, because a member
may only be restarting."""


def plan_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "address",
        nargs="?",
        default=connection.FROM_SETTINGS,
        metavar="ADDRESS",
        help=connection.RING,
    )
    connection.add_arguments(parser)
    parser.add_argument(
        "--leaving",
        nargs="+",
        default=[],
        metavar="MEMBER",
        help="addresses or ids of the members that would leave",
    )
    parser.add_argument(
        "--joining",
        type=int,
        default=0,
        metavar="N",
        help="number of new members that would join, in the region of --region",
    )
    parser.add_argument(
        "--zone",
        metavar="NAME",
        help="zone of the new members; '' for none (default: from the settings, or else that of "
        "the member at ADDRESS)",
    )
    parser.add_argument(
        "--n", type=int, metavar="N", help="number of copies that the ring would change to"
    )


def plan(arguments: argparse.Namespace) -> int:
    with connection.connected(arguments, [arguments.address]) as client:
        moves = client.plan(
            arguments.leaving, arguments.joining, n=arguments.n, zone=arguments.zone
        )
    lines = [f"{moves['moving']} of {moves['of']} copies would move", *_receivers(moves)]
    lines += [*_sizes(moves), _assumptions(moves["assumes"], joining=arguments.joining > 0)]
    lines += moves["caveats"]
    # A regrouping moves partitions so that more of them have the same owners.
    if regrouping := moves.get("regrouping"):
        count = regrouping["moving"]
        sets = regrouping["owner_sets"]
        lines.append(f"regrouping would move {count} more, and leave {sets} sets of owners")
        lines += _receivers(regrouping)
    show(arguments, "\n".join(lines), moves)
    return 0


def _sizes(moves: dict[str, Any]) -> Iterator[str]:
    if moves["dropped"]:
        yield f"{moves['dropped']} copies would be deleted"
    if moves["bytes"]:
        yield f"about {size(moves['bytes'])} would move{', which fits' if moves['fits'] else ''}"
    for name, count in sorted(moves["lacking_bytes"].items()):
        yield f"it does not fit: {name} lacks about {size(count)}"


def _assumptions(assumes: dict[str, Any], *, joining: bool) -> str:
    parts = [f"n={assumes['n']}", "all members up"]
    # ``up`` lists the members that are down now, and that the plan assumes to be up.
    if assumes["up"]:
        parts[-1] += f" (down now: {', '.join(assumes['up'])})"
    if joining:
        zone = f"in the zone {assumes['zone']!r}" if assumes["zone"] else "without a zone"
        region = f" in the region {assumes['region']!r}" if assumes["region"] else ""
        parts.append(f"newcomers of weight {assumes['weight']}{region}, {zone}, with enough room")
    return f"this assumes {'; '.join(parts)}"


def _receivers(moves: dict[str, Any]) -> list[str]:
    rows = [(name, str(count)) for name, count in sorted(moves["copies"].items())]
    return table([("to", "copies"), *rows]) if rows else []


def leave_arguments(parser: argparse.ArgumentParser) -> None:
    _add_member(parser, "leave")


def leave(arguments: argparse.Namespace) -> int:
    return _change_member(
        arguments, "leave", "has left the ring: stop it, and move its directory aside"
    )


def stay_arguments(parser: argparse.ArgumentParser) -> None:
    _add_member(parser, "stay")


def stay(arguments: argparse.Namespace) -> int:
    return _change_member(arguments, "stay", "stays in the ring")


def _add_member(parser: argparse.ArgumentParser, verb: str) -> None:
    _add_change(parser)
    parser.add_argument(
        "member",
        nargs="?",
        metavar="MEMBER",
        help=f"address or id of the member that should {verb} (default: the member at ADDRESS)",
    )


def _change_member(arguments: argparse.Namespace, verb: str, done: str) -> int:
    """Call the method ``leave`` or ``stay`` for the member that the arguments mean."""
    member = arguments.member or arguments.address

    def request(store: connection.Store) -> None:
        # A client's method takes the name of a member, but a member's method acts only on that
        # member itself. ``Internals`` takes a name for either kind of store.
        if arguments.member:
            getattr(Internals(store), verb)(member, arguments.timeout)
        elif not isinstance(store, dynamokv.Client):
            getattr(store, verb)(timeout=arguments.timeout)
        elif len(connection.addresses_in([member])) == 1:
            getattr(store, verb)(member, timeout=arguments.timeout)
        else:
            raise dynamokv.UsageError(
                "ADDRESS is not a single host:port: add the MEMBER argument to say which member "
                f"should {verb}"
            )

    name = member if arguments.member or connection.addresses_in([member]) else "the member"
    return _change(arguments, request, f"{name} {done}")


def remove_arguments(parser: argparse.ArgumentParser) -> None:
    _add_change(parser)
    parser.add_argument("member", metavar="MEMBER", help="address or id of the failed member")


def remove(arguments: argparse.Namespace) -> int:
    return _change(
        arguments,
        lambda client: client.remove(arguments.member, timeout=arguments.timeout),
        f"{arguments.member} is removed: never start it again on its data directory",
    )


def recover_arguments(parser: argparse.ArgumentParser) -> None:
    _add_change(parser)
    parser.add_argument(
        "lost",
        nargs="*",
        metavar="MEMBER",
        help="addresses or ids of the lost members (default: all that stay down)",
    )
    parser.add_argument(
        "--accept-loss",
        action="store_true",
        help="if the lost members cannot be started again: recover even if acknowledged writes "
        "may be lost",
    )


def recover(arguments: argparse.Namespace) -> int:
    with connection.connected(arguments, [arguments.address], waits=False) as store:
        # For each lost member: the name to pass to ``store.recover``, and the name to print.
        lost = {name: name for name in arguments.lost} or _lost_members(store)
        done = "the ring has its majorities, and needs no recovery: nothing was changed"
        if lost:
            with showing_changes(store.status, sys.stderr):
                store.recover([*lost], accept_loss=arguments.accept_loss, timeout=arguments.timeout)
            loss = " Writes that only they held are lost." if arguments.accept_loss else ""
            done = (
                f"the ring has recovered without {', '.join(sorted(lost.values()))}.{loss} Start "
                "empty hosts in their place: 'dynamokv status' shows when all copies are rebuilt"
            )
        show(arguments, done, {"done": done})
    return 0


def drop_region_arguments(parser: argparse.ArgumentParser) -> None:
    # To the user, ADDRESS is optional. But with nargs="?", argparse would take an address that is
    # followed by an option for NAME. So NAME is declared optional instead, and if there is only one
    # argument, ``drop_region`` uses it as the name.
    _add_change(parser, metavar="[ADDRESS]")
    parser.add_argument("name", metavar="NAME", help="name of the region").required = False
    parser.add_argument(
        "--accept-loss",
        action="store_true",
        help="give up a region that is down permanently, with the writes that only it holds; if it "
        "is only cut off, this splits the ring in two",
    )


def drop_region(arguments: argparse.Namespace) -> int:
    if arguments.name is None:
        # Under ``manage.py``, which sets ``site``, the application names the ring. Otherwise a
        # single argument is the region, and the settings name the ring.
        if "site" in arguments:
            raise dynamokv.UsageError("drop-region needs the NAME of a region")
        arguments.address, arguments.name = connection.FROM_SETTINGS, arguments.address
    name = arguments.name
    accept_loss = arguments.accept_loss
    # Even without --accept-loss, advise keeping the directories. While this command waits, another
    # command may drop the region with --accept-loss, and the directories may then hold the only
    # copy of some writes.
    rest = "stop its members, move their data directories aside, and keep them"
    if accept_loss:
        rest = (
            "never start its members again on their data directories, but keep any that are "
            "left, because they may have the only copy of some writes"
        )
    return _change(
        arguments,
        lambda store: store.drop_region(name, accept_loss=accept_loss, timeout=arguments.timeout),
        f"the region {name!r} is dropped: {rest}",
    )


def regroup_arguments(parser: argparse.ArgumentParser) -> None:
    _add_change(parser)


def regroup(arguments: argparse.Namespace) -> int:
    return _change(
        arguments,
        lambda store: store.regroup(timeout=arguments.timeout),
        "the ring is regrouped, and regroups by itself after its members change",
    )


def change_n_arguments(parser: argparse.ArgumentParser) -> None:
    _add_change(parser)
    parser.add_argument(
        "n",
        type=int,
        choices=range(1, limits.REPLICAS_MAX + 1),
        metavar="N",
        help=f"copies of each key in each region, 1 to {limits.REPLICAS_MAX}",
    )
    parser.add_argument(
        "--accept-risk",
        action="store_true",
        help=f"lower n below {limits.SAFE_COPIES}, although the ring then tolerates no failure",
    )


def change_n(arguments: argparse.Namespace) -> int:
    n = arguments.n

    def request(store: connection.Store) -> None:
        if n < limits.SAFE_COPIES and not arguments.accept_risk and n < store.status()["n"]:
            loss = ", and a lost disk loses data" if n == 1 else ""
            raise dynamokv.ChangeRefused(
                f"with n={n}, calls at QUORUM fail while one owner of their key is down{loss}: "
                "add --accept-risk to lower n all the same"
            )
        store.change_n(n, timeout=arguments.timeout)

    done = f"the ring has n={n}, and each key as many copies as its members allow"
    return _change(arguments, request, done)


def finish_upgrade_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("address", metavar="ADDRESS", help=connection.RING)
    connection.add_arguments(parser)
    parser.add_argument(
        "--timeout",
        type=connection.seconds,
        metavar="TIME",
        help="how long to wait for the members to agree (default: the timeout of other calls)",
    )


def finish_upgrade(arguments: argparse.Namespace) -> int:
    with connection.connected(arguments, [arguments.address]) as client:
        is_finished = client.finish_upgrade(timeout=arguments.timeout)
    done = f"the ring has all features of {dynamokv.__version__}, and cannot go back"
    if not is_finished:
        done = "the upgrade is not finished"
    show(arguments, done, {"done": done, "finished": is_finished})
    return 0 if is_finished else 1


def _lost_members(store: connection.Store) -> dict[str, str]:
    """Watch the ring for ``WATCH_SECONDS``, and return the members that were down all that time, as
    a dict from id to address. Returns an empty dict as soon as the ring has all the majorities that
    it needs, because there is then nothing to recover."""
    until = time.monotonic() + WATCH_SECONDS
    answered = set[str]()  # the members that were up at any time during the watch
    while _may_lack_majority(status := _settled_status(store)):
        members = status["members"].items()
        answered.update(node_id for node_id, it in members if it["state"] == "up")
        if time.monotonic() < until:
            time.sleep(POLL_SECONDS)
        elif _has_silent_region(status):
            down = [it["address"] for _, it in members if it["state"] == "down"]
            raise dynamokv.ChangeRefused(
                "recover gives up the members of a whole region only if you name them: "
                f"{'; '.join(region_notices(status))}. To give up all members that are down, run "
                f"{recover_command(status['address'], down)}"
            )
        elif status["majority_lost"] == "":
            # ``majority_lost`` describes the missing majority. It is empty, so none is missing, and
            # members are only slow.
            break
        elif any(it["state"] == "down" and node_id in answered for node_id, it in members):
            raise dynamokv.ChangeRefused(
                "a member has only just gone down, and may be restarting: repeat the command"
            )
        else:
            return {node_id: it["address"] for node_id, it in members if node_id not in answered}
    return {}


def _settled_status(store: connection.Store) -> Status:
    """The ring's status. If no majority seems to be missing, the status is read again after a
    pause, because the first reading may be too optimistic: a new process at the address of a lost
    member is mistaken for that member until it has said who it is."""
    if _may_lack_majority(status := store.status()):
        return status
    time.sleep(POLL_SECONDS)
    return store.status()


def _may_lack_majority(status: Status) -> bool:
    """Whether the ring lacks a majority, or may soon lack one. A slow member counts, because a
    failed member is listed as slow before it is listed as down."""
    has_slow = any(member["state"] == "slow" for member in status["members"].values())
    is_lost = bool(status["majority_lost"])
    return has_slow or is_lost or _has_silent_region(status)


def _has_silent_region(status: Status) -> bool:
    """Whether no member answers in a region that has data."""
    regions = status["regions"].values()
    # A region in the stage ``waiting`` owns nothing yet.
    return any(it["cut_off"] and it["stage"] != "waiting" for it in regions)


def _add_change(parser: argparse.ArgumentParser, metavar: str = "ADDRESS") -> None:
    """The arguments of all commands that make a change."""
    parser.add_argument("address", metavar=metavar, help=connection.RING)
    connection.add_arguments(parser)
    parser.add_argument(
        "--timeout",
        type=connection.seconds,
        metavar="TIME",
        help="how long to wait for the change, which continues after a timeout (default: no limit)",
    )


def _change(
    arguments: argparse.Namespace, change: Callable[[connection.Store], object], done: str
) -> int:
    """Make a change, show its progress, and print ``done`` at its end."""
    with connection.connected(arguments, [arguments.address]) as client:
        with showing_changes(client.status, sys.stderr):
            change(client)
        show(arguments, done, {"done": done})
    return 0


@contextmanager
def showing_changes(status: Callable[[], Status], stream: TextIO) -> Iterator[None]:
    """On a terminal, poll the ring's status in a thread and show it as a progress bar."""
    if not stream.isatty():
        yield
        return
    ended = threading.Event()
    progress = ChangeProgress()

    def poll() -> None:
        while not ended.wait(POLL_SECONDS):
            with suppress(dynamokv.DynamoKVError):
                bar.show(*progress.update(status()))

    with ProgressBar(stream) as bar:
        thread = threading.Thread(target=poll, name="dynamokv-bar", daemon=True)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()


class ChangeProgress:
    """The progress of membership changes. The status tells only how many partitions are left to
    move, so the highest number seen so far serves as the total."""

    def __init__(self) -> None:
        self._most = 0

    def update(self, status: Status) -> tuple[float, str]:
        """The fraction that is done, and a description of the first change."""
        changes = status["changes"]
        left = sum(change["partitions"] for change in changes.values())
        self._most = max(self._most, left)
        texts = [_bar_text(status["members"][node]["address"], changes[node]) for node in changes]
        done = 1 - left / self._most if self._most else 0.0
        return done, texts[0] if texts else "waiting"


def _bar_text(name: str, change: StatusOfChange) -> str:
    """Describe a change briefly, because the text shares a line with the progress bar."""
    if not change["blocked_by"] and (pace := pace_text(change)):
        return f"{name}: {pace}"
    return change_text(name, change)
