"""Starts the shared member of this host when an application with one of the adapters boots.

A handle normally opens at its first call, so a host that gets no request would be missing from the
ring. So a server should start the member as soon as it loads the application. But commands and
scripts load the application too. They should only use a member that is already running: if a script
started the member, the member would stop when the script ends. So the role of the program decides:

=========  ===========================================  =======================================
role       programs                                     starts the member
=========  ===========================================  =======================================
server     web servers, ``celery worker``               at once
command    ``flask``, ``manage.py``, a Python prompt    only at a call that no member answers
unknown    all others                                   at once, or after ``UNKNOWN_SECONDS``
=========  ===========================================  =======================================

A handle's ``opening`` is the policy that opens its connection in the background: ``open_soon``
tries that once, and ``keep_open`` until it succeeds.
"""

from __future__ import annotations

from typing import Any, Final

import dynamokv
from dynamokv.api.for_adapters.internals import Internals, lazy_opening
from dynamokv.config import NodeConfig
from dynamokv.config.url import load
from dynamokv.errors import DynamoKVError
from dynamokv.runtime.servers import gunicorn, uwsgi
from dynamokv.runtime.servers.base import Role
from dynamokv.runtime.servers.detection import detect, is_web_server
from dynamokv.util import resources
from dynamokv.util.interrupts import ignoring
from dynamokv.util.threads import MaskedTimer

UNKNOWN_SECONDS: Final = 5.0
"""An unknown program is taken for a server once it has run for this long."""


def store_of(url: str, **settings: Any) -> dynamokv.Client | dynamokv.Node:
    """Like ``dynamokv.from_url``, but may also start the host's shared member in the background. An
    adapter calls this when the application creates it, at boot."""
    config, timeout = load(url, settings)
    if not isinstance(config, NodeConfig) or config.shared is not True:
        return dynamokv.from_url(url, **settings)
    from dynamokv.api.for_adapters.host import member_of_host  # a client does not load the store
    from dynamokv.api.node import JOIN_SECONDS

    # ``last_resort``: if neither this host's member nor any seed answers a call, this process
    # starts the member itself.
    store = member_of_host(config, timeout or JOIN_SECONDS, last_resort=True)
    start(store)
    return store


def start(store: Any) -> None:
    """If this handle is a shared member, start it in the background, at the time that the table in
    this module's docstring gives for the program's role."""
    opening = lazy_opening(store)  # None unless the handle opens at its first call
    if opening is None or opening.opened or not _may_run_member(store):
        return
    if (role := detect(store.config.server).role) is Role.COMMAND:
        return
    from dynamokv.api.for_adapters.host import HostPolicy, is_missed  # not for a client

    with ignoring(DynamoKVError):  # the first call reports it
        # ``is_missed``: no process runs the member, although the ring expects it. That is so if the
        # member has run before and kept its place, or is a seed, or is the only member.
        if role is Role.SERVER or is_missed(store.config):
            serve(store)
            return
        timer = MaskedTimer(UNKNOWN_SECONDS, _serve_if_possible, [store])
        timer.name = "dynamokv-boot"
        timer.daemon = True
        if isinstance(opening, HostPolicy):
            # Hand the timer to the policy, so that closing the handle cancels it. A forked child
            # has no timer thread. It starts the member at its first call after the timer was due.
            opening.serve_after(timer)
        resources.start_thread(timer)


def serve(store: Any) -> None:
    """Open a handle in the background, because this process is known to be a server. If the process
    may run the member, it keeps trying until the handle is open."""
    # ``only_checks``: gunicorn loads the application to check its configuration, and then exits.
    if (opening := lazy_opening(store)) is not None and not gunicorn.only_checks():
        # With ``server="command"``, the user has said that this is a shell or a script.
        if _may_run_member(store) and store.config.server != "command":
            opening.keep_open()
        else:
            uwsgi.in_workers(opening.open_soon)  # at once, unless uWSGI has yet to fork


def is_late(store: Any) -> bool:
    """Whether this is a web server that should run a member, and has none open."""
    return is_web_server() and _may_run_member(store) and not Internals(store).is_open()


def _serve_if_possible(store: Any) -> None:
    with ignoring(DynamoKVError):  # it was closed meanwhile, for example
        serve(store)


def _may_run_member(store: Any) -> bool:
    """Whether ``shared`` is True. With ``"attach"``, a process only uses the member."""
    return getattr(getattr(store, "config", None), "shared", None) is True
