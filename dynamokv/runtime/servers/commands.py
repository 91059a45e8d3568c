"""Programs that run commands, such as ``flask`` and ``celery``, of which only some serve.

``flask run`` serves for days, while ``flask shell`` ends soon and may be suspended. Only a process
that serves should run the member that a host shares. So ``current`` finds the program and its
command, and ``detection.py`` looks them up in ``SERVING``.

Rules:
    - The command is the one that the program has chosen. Before the program has parsed its
      arguments, the command is the first word that is neither an option nor an option's value:
      ``celery -A worker beat`` starts no worker.
    - While click runs a command of Flask or Celery, the process counts as that program, whatever
      the name of its script.
"""

from __future__ import annotations

import sys
from pathlib import PurePath
from typing import Any, Final

SERVING: Final[dict[str, tuple[str, ...]]] = {
    "celery": ("worker",),
    "dynamokv": ("member",),
    **dict.fromkeys(("flask", "quart"), ("run",)),
    **dict.fromkeys(("django", "django-admin"), ("runserver",)),
    "manage": ("run", "runserver"),  # Flask's projects have one too
    **dict.fromkeys(("alembic", "ipython"), ()),
}
"""The programs, and those of their commands that serve."""

_GROUPS: Final = {"celery.bin.celery": "celery", "flask.cli": "flask", "quart.cli": "quart"}
"""The modules that define a program's group of click commands."""

_TAKE_A_VALUE: Final = frozenset(
    {"-A", "--app", "-e", "--env-file"}
    | {"-b", "--broker", "--config", "--loader", "--result-backend", "--workdir"}
)
"""The options that Flask, Quart and Celery accept before the command."""

_running: Final[list[tuple[str, Any]]] = []
"""The running program's name and its open click context; at most one such pair. Click gives the
context only to the thread that runs the command, so it is kept here for other threads."""


def started_as() -> PurePath:
    """The script of this process, or the package that ``python -m`` runs."""
    path = PurePath(sys.argv[0] if sys.argv else "")
    return path.parent if path.name == "__main__.py" else path


def current() -> tuple[str, str | None]:
    """The name of this process's program, and its command."""
    if not _running:
        _note_click_group()
    # A slice, because another thread may clear the list.
    for program, context in _running[:1]:
        return program, context.invoked_subcommand or _first_argument()
    return started_as().stem, _first_argument()


def _note_click_group() -> None:
    current_context = getattr(sys.modules.get("click"), "get_current_context", None)
    if current_context is None or (context := current_context(silent=True)) is None:
        return
    root = context.find_root()
    for part in (root.command.callback, *type(root.command).__mro__):
        if program := _GROUPS.get(getattr(part, "__module__", "")):
            _running.append((program, root))
            root.call_on_close(_running.clear)
            return


def _first_argument() -> str | None:
    words = iter(sys.argv[1:])
    for word in words:
        if not word.startswith("-"):
            return word
        # If one word has several short options, such as -qA, the last option may take the next word
        # as its value. Celery's -q and -C take no value, so they are stripped.
        if word in _TAKE_A_VALUE or f"-{word[1:].lstrip('qC')}" in _TAKE_A_VALUE:
            next(words, None)
    return None
