"""The command ``drain``: it tells the member of this host that the host is about to stop.

The member then *hands over*: it steps aside, so that the ring keeps serving without it. With the
setting ``leave_on_exit``, it leaves the ring permanently instead. Without this command, the member
tries the same when its application exits. But then it has to guess whether the host stops, and exit
handlers may not run. During and after the hand-over, the member still serves the calls of its host.

The command reaches the member in one of two ways. A *shared member* serves all processes of its
host, its *workers*, through a socket, and the command connects to it as one more worker. A member
that has no such socket gets a ``DrainRequest`` through its data directory.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
from typing import Final

import dynamokv
from dynamokv.cli.text import show
from dynamokv.config.url import load_member

ATTACH_SECONDS: Final = 10.0
"""How long the command waits for the member by default. The member may be briefly absent, while the
application's only worker process is being replaced."""

UNSEEN_SECONDS: Final = 1.5
"""How long to wait for an answer if no member seems to run in the data directory. A member may run
there all the same, because its file lock may be invisible from another container."""

_TEXTS: Final = {
    "left": "the member has left the ring, and forwards the calls of this host until that stops",
    "stepped_aside": "the member has stepped aside, so the ring serves while this host is down",
    "not_needed": "the member has nothing to hand over, or no other member to take it",
    "failed": "the member has not handed over, and tries again when its application exits",
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "url", metavar="URL", help="the URL of your application, or its member's data directory"
    )


def run(arguments: argparse.Namespace) -> int:
    if "://" in arguments.url:
        config, timeout = load_member(arguments.url, {"shared": "attach"})
    elif "/" in arguments.url:
        config, timeout = load_member(None, {"data_dir": arguments.url, "shared": "attach"})
    else:
        raise dynamokv.UsageError(
            f"{arguments.url!r} is neither a URL nor a path: drain runs on the host that stops, "
            "with the URL of its application"
        )
    logging.basicConfig(format="%(message)s")
    logging.getLogger("dynamokv.ring").setLevel(logging.INFO)  # it says why a member stays
    result = asyncio.run(_drain(config, timeout or ATTACH_SECONDS))
    show(arguments, _TEXTS[result], {"result": result})
    return 1 if result == "failed" else 0


async def _drain(config: dynamokv.NodeConfig, timeout: float) -> str:
    """Let the member hand over. Returns a key of ``_TEXTS``."""
    from dynamokv.runtime.shared.directory import SharedDirectory
    from dynamokv.runtime.shared.worker import open_shared
    from dynamokv.runtime.shutdown.drain_request import DrainRequest  # slow imports, so done late

    directory = SharedDirectory(config)
    # Find out what kind of member runs here. A shared member holds a lock: ``is_taken`` says that
    # the lock is held now, and ``was_used`` that it has ever been held. ``is_open`` says that any
    # member runs at this path, including a member that is not shared and so has no such lock.
    # ``start()`` starts nothing: it returns the progress of a member that is starting, or None.
    is_unshared = not directory.is_taken() and (directory.is_open() or not directory.was_used())
    is_starting = directory.is_taken() and directory.start()
    if is_unshared or is_starting:  # it has no socket for workers, or none yet
        patience = timeout if directory.is_open() else min(timeout, UNSEEN_SECONDS)
        if result := await DrainRequest(config.data_dir).ask(patience):
            return result
    # If the member's process has died, fail at once instead of waiting. systemd also runs this
    # command (as ExecStop) after a crash, and restarts the service only when the command has ended.
    if directory.is_abandoned():
        raise dynamokv.JoinError(f"no process runs the member {directory}: nothing is handed over")
    worker = await open_shared(config, timeout)
    try:
        # ``document`` is the running member's status reply, with its settings as text. The member's
        # own settings decide whether it leaves, not the command's: a member without
        # ``leave_on_exit`` could not join again.
        permanently = worker.document.get("settings", {}).get("leave_on_exit") == "True"
        if not worker.needs_hand_over(permanently=permanently):
            return "not_needed"
        if await worker.drain(permanently=permanently):
            return "left" if permanently else "stepped_aside"
        await worker.catch_up()  # fetches the latest topology
        if not worker.state.ring.is_member(worker.node_id):
            # The member has left, but the process that ran it was replaced before it answered.
            return "left"
        return "not_needed" if len(worker.state.ring.member_ids) == 1 else "failed"
    finally:
        await worker.close()
