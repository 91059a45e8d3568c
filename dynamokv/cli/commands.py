"""The command line: ``python -m dynamokv COMMAND``.

Rules:
    - Each error is one line on stderr. The exit status is 2 for arguments and settings, 3 for a key
      that has no value, 1 for other errors.
    - Results go to stdout, which may be a pipe that the reader closes early.
    - Commands act on a ring only through public names of the library, so that an application can do
      the same. The exceptions are ``inspect`` and ``abandon``, which open a member's files.
"""

from __future__ import annotations

import argparse
import io
import os
import sys
from collections.abc import Callable, Sequence
from typing import Final, NoReturn

from dynamokv import DynamoKVError, UsageError, __version__
from dynamokv.cli import (
    abandon,
    backup,
    backups,
    delete,
    demo,
    export,
    get,
    import_,
    inspect,
    keygen,
    keys,
    leave,
    member,
    page,
    plan,
    put,
    recover,
    remove,
    restore,
    status,
    verify,
)
from dynamokv.cli.text import printable
from dynamokv.security.secret import masked

PROGRAM = "dynamokv"
EXIT_FAILED = 1
EXIT_USAGE = 2
EXIT_INTERRUPTED = 130
"""128 plus the number of SIGINT, as in shells."""


COMMANDS: Final = (
    *(demo, member, get, put, delete, keys, status, page),
    *(plan, leave, remove, recover),
    *(backup, backups, verify, restore, export, import_),
    *(keygen, inspect, abandon),
)


_WITHOUT_JSON: Final = (demo, member, get, put, delete, page, export)
"""Commands without a result to print, or with a ``--json`` of their own."""


class _Parser(argparse.ArgumentParser):
    """Prints errors in one line, with a hint to the help."""

    def error(self, message: str) -> NoReturn:
        self.exit(EXIT_USAGE, f"{self.prog}: {_one_line(message)} (see {self.prog} --help)\n")


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command. Returns its exit status."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # for names that the locale cannot show
    try:
        arguments = _parser().parse_args(argv)
        run: Callable[[argparse.Namespace], int] = arguments.run
        code = run(arguments)
        sys.stdout.flush()
        return code
    except SystemExit as ended:  # argparse has said why; after SIGTERM there is nothing to say
        return ended.code if isinstance(ended.code, int) else EXIT_FAILED
    except BrokenPipeError:
        _close_stdout()
        return EXIT_FAILED
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except UsageError as error:
        return _failed(error, EXIT_USAGE)
    except (DynamoKVError, OSError) as error:  # the latter: stdout is on a full disk
        return _failed(error, EXIT_FAILED)


def _parser() -> argparse.ArgumentParser:
    parser = _Parser(
        prog=PROGRAM, description="A key-value store that lives inside Python applications."
    )
    parser.add_argument("--version", action="version", version=f"{PROGRAM} {__version__}")
    commands = parser.add_subparsers(metavar="COMMAND", required=True, parser_class=_Parser)
    for module in COMMANDS:
        # ``import`` is a word of Python, so its module has another name.
        name = module.__name__.rpartition(".")[2].rstrip("_")
        command = commands.add_parser(name, help=module.HELP, description=module.HELP)
        module.add_arguments(command)
        if module not in _WITHOUT_JSON:
            command.add_argument("--json", action="store_true", help="print the result as JSON")
        command.set_defaults(run=module.run)
    return parser


def _failed(error: Exception, code: int) -> int:
    print(f"{PROGRAM}: {type(error).__name__}: {_one_line(str(error))}", file=sys.stderr)
    return code


def _one_line(message: str) -> str:
    """A message may repeat any argument, also a secret that was given in the wrong place."""
    return printable(masked(message))


def _close_stdout() -> None:
    """The reader of a pipe has closed it. Without this, the interpreter prints an error when it
    ends."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
