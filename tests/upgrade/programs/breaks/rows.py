"""How a function declares its row of the changelog's table, and how it is run."""

import io
import traceback
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path

import dynamokv
from dynamokv.cli import main

ROWS = {}


@dataclass
class Row:
    """``notice`` has the texts that the failure on this release must contain."""

    function: Callable
    notice: tuple[str, ...]
    stored: Callable | None


def row(*notice, stored=None):
    """Registers a function under its name.

    Args:
        notice: the class of the error or the exit status, as the table names it, and then words of
            the message that show its cause. If the change raises nothing, pass ``gets(...)``.
        stored: writes what the program had stored before the upgrade. It always runs on 0.9.0.
    """

    def register(function):
        ROWS[function.__name__] = Row(function, notice, stored)
        return function

    return register


class WrongResult(Exception):
    """The program has got another result than it relies on."""


class CommandFailed(Exception):
    """Its text has the exit status, and what the command has printed."""


def gets(result):
    """The notice of a change that raises nothing: ``expect`` finds this result."""
    return f"got {result!r},"


def expect(found, right):
    if found != right:
        raise WrongResult(f"{gets(found)} and not {right!r}")


def command(*words):
    """The output of ``python -m dynamokv``. It runs in this process, to save the start of one."""
    with (
        redirect_stdout(io.TextIOWrapper(io.BytesIO())) as out,
        redirect_stderr(io.StringIO()) as err,
    ):
        status = main([*map(str, words)])
    out.seek(0)
    if status:
        raise CommandFailed(f"status {status}: {err.getvalue()}{out.read()}")
    return out.read()


def member(**settings):
    """A ring of one member, for a function that cannot share the ring of the others."""
    return dynamokv.join("127.0.0.1:0", partitions=2, request_timeout=30, **settings)


@dataclass
class App:
    """What a function works with. All share the member ``kv``; the name and folder are its own."""

    kv: dynamokv.Node
    name: str
    folder: Path

    def bucket(self, **options):
        return self.kv.bucket(self.name, **options)

    def atomic(self, **options):
        return self.kv.atomic(self.name, **options)

    def command(self, name, *words):
        """A command for the shared ring, and this function's bucket."""
        return command(name, self.kv.address, *words, "--bucket", self.name)

    def file(self, name, text):
        (self.folder / name).write_text(text)
        return self.folder / name


def store(kv, folder, function):
    """Writes what a function finds at its start."""
    name = function.__name__
    Path(folder, name).mkdir()
    if stored := ROWS[name].stored:
        stored(App(kv, name, Path(folder, name)))


def play(kv, folder, function, *, stepped):
    """None if the function works. Else its error with all its classes, and the traceback."""
    try:
        function(App(kv, function.__name__, Path(folder, function.__name__)), stepped)
    except Exception as error:
        classes = " ".join(it.__name__ for it in type(error).__mro__)
        return f"{classes}: {error}", traceback.format_exc()
    return None
