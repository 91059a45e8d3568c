"""Detection of the program that runs this process. The setting ``server`` overrules it."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import PurePath
from typing import Final

from dynamokv.runtime.servers import granian, gunicorn, uvicorn
from dynamokv.runtime.servers.base import DrainedServer, PreForkServer, Program, Role, spawned_by
from dynamokv.runtime.servers.hypercorn import Hypercorn
from dynamokv.runtime.servers.uwsgi import Uwsgi

WEB_SERVERS: Final[dict[str, type[Program]]] = {
    "daphne": Program,
    "fastapi": Program,
    "granian": PreForkServer,
    "gunicorn": gunicorn.Gunicorn,
    "hypercorn": Hypercorn,
    "mod_wsgi": Program,
    "uvicorn": uvicorn.Uvicorn,
    "uwsgi": Uwsgi,
    "waitress-serve": Program,
}

COMMANDS: Final[dict[str, tuple[str, ...]]] = {
    "celery": ("worker",),
    "dynamokv": ("member",),
    **dict.fromkeys(("flask", "quart"), ("run",)),
    **dict.fromkeys(("django", "django-admin", "manage"), ("run", "runserver")),
    **dict.fromkeys(("alembic", "ipython"), ()),
}
"""Programs that run commands, and those of their commands that serve."""

_CLASSES: Final[dict[str, type[Program]]] = {**WEB_SERVERS, "celery": PreForkServer}
_ROLES: Final = {"command": Role.COMMAND, "unknown": Role.UNKNOWN}


def detect(setting: str | None = None) -> Program:
    """The program of this process. ``setting``: the value of ``server``."""
    if setting == "manual":
        return DrainedServer(detect())
    name = setting or _guess()
    return _CLASSES.get(name, Program)(name, _ROLES.get(name, Role.SERVER))


def is_web_server() -> bool:
    """Whether this process belongs to a known WSGI or ASGI server."""
    return _guess() in WEB_SERVERS


def at_exit(end: Callable[[], None]) -> None:
    """Call ``end`` where a server would skip ``atexit``, also one that another program embeds. It
    may be called several times."""
    uvicorn.at_exit(end)
    granian.at_exit(end)


def _guess() -> str:
    if gunicorn.worker() is not None:
        return "gunicorn"
    path = PurePath(sys.argv[0] if sys.argv else "")
    program = path.parent.name if path.name == "__main__.py" else path.stem
    embedding = (name for name in ("uwsgi", "mod_wsgi") if name in sys.modules)
    for name in (*embedding, spawned_by(), program):
        if name in WEB_SERVERS:
            return name
    if any(command in sys.argv[1:] for command in COMMANDS.get(program, ())):
        return program
    return "command" if program in COMMANDS or hasattr(sys, "ps1") else "unknown"
