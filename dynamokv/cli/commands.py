"""The command line: ``python -m dynamokv COMMAND``.

Rules:
    - Each error is one line on stderr. The exit status is 2 for arguments and settings, 3 for a key
      that has no value, 4 for an index that lacks items or a feed that lacks changes, 5 for a
      required snapshot that could not be taken, 1 for other errors.
    - Only the module of the chosen command is imported, because imports are most of a command's
      time.
    - Results go to stdout, which may be a pipe that the reader closes early.
    - Most commands act on a ring through the library's public methods, so that an application can
      do the same. Some, such as ``buckets``, ``top`` and ``put``, use ``Internals`` for what those
      methods do not offer. ``inspect``, ``abandon`` and ``rescue`` open a member's files. ``drain``
      makes a member hand over its work, as the member does when it is closed.
"""

from __future__ import annotations

import argparse
import io
import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import fields
from functools import cache
from importlib import import_module
from typing import Any, Final, NoReturn

from dynamokv import DynamoKVError, NodeConfig, NoSnapshot, UsageError, __version__
from dynamokv.cli.credentials import why_misplaced, without_credentials
from dynamokv.cli.text import printable
from dynamokv.config.guesses import advice_for_guess
from dynamokv.util.classes import NamedTuple
from dynamokv.util.system import require_posix

PROGRAM = "dynamokv"
EXIT_FAILED = 1
EXIT_USAGE = 2
EXIT_NO_SNAPSHOT = 5
EXIT_INTERRUPTED = 130
"""128 plus the number of SIGINT, as in shells."""


class Command(NamedTuple):
    """A subcommand.

    Attributes:
        module: the name of the command's module in this folder. It is imported only if the command
            is used.
        add_arguments, run: the names of two functions of that module. The first takes the command's
            parser. The second takes the parsed arguments, and returns the exit status.
        add_json: False if the command prints no result, or defines ``--json`` itself.
    """

    name: str
    module: str
    add_arguments: str
    run: str
    help: str
    add_json: bool = True

    def add_to(self, commands: Any, chosen: str | None) -> argparse.ArgumentParser:
        """Add its parser to the subparsers of a program. If another command is ``chosen``, this one
        gets only its line in the help."""
        own: argparse.ArgumentParser = commands.add_parser(
            self.name, help=self.help, description=self.help, allow_abbrev=False
        )
        if chosen not in (None, self.name):
            return own
        module = import_module(f"dynamokv.cli.{self.module}")
        getattr(module, self.add_arguments)(own)
        if self.add_json:
            own.add_argument("--json", action="store_true", help="print the result as JSON")
        own.set_defaults(run=getattr(module, self.run))
        return own


COMMANDS: Final = (
    Command("demo", "demo", "add_arguments", "run",
            "start a three-member ring on this machine, and show how it survives failures",
            add_json=False),
    Command("bench", "bench", "add_arguments", "run",
            "run the YCSB benchmark on a running ring, or without RING on a temporary one"),
    Command("member", "member", "add_arguments", "run",
            "run a ring member in this process until Ctrl-C or SIGTERM", add_json=False),
    Command("get", "keys", "get_arguments", "get",
            "print the value of a key; exit with status 3 if the key does not exist",
            add_json=False),
    Command("watch", "watch", "add_arguments", "run",
            "print the value of a key, and then each change, until Ctrl-C", add_json=False),
    Command("put", "keys", "put_arguments", "put",
            "store a value under a key", add_json=False),
    Command("delete", "keys", "delete_arguments", "delete",
            "delete a key", add_json=False),
    Command("keys", "keys", "keys_arguments", "keys",
            "list the keys that start with a prefix, in no particular order"),
    Command("query", "query", "add_arguments", "run",
            "print the items that have a value in a stored index, in the order of that index"),
    Command("index", "indexes", "add_arguments", "run",
            "list the stored indexes of atomic buckets, or create, check or drop one"),
    Command("feed", "feeds", "add_arguments", "run",
            "list the change feeds of atomic buckets, or create, follow or drop one"),
    Command("explain", "inspection", "explain_arguments", "explain",
            "show what each owner holds of a key, and whether a read of it is local"),
    Command("buckets", "inspection", "buckets_arguments", "buckets",
            "show what fills the ring: each bucket's size, and its largest keys and prefixes"),
    Command("top", "inspection", "top_arguments", "top",
            "show the most read and written keys, and what the latest slow calls waited for"),
    Command("status", "status", "status_arguments", "show_status",
            "show the members of a running ring and their health"),
    Command("page", "status", "page_arguments", "serve_page",
            "serve a live status page of a ring on localhost, until Ctrl-C", add_json=False),
    Command("plan", "members", "plan_arguments", "plan",
            "dry run: show what would move if members left or joined, or n changed"),
    Command("drain", "drain", "add_arguments", "run",
            "let this host's member hand over before the host stops, as in preStop or ExecStop"),
    Command("leave", "members", "leave_arguments", "leave",
            "move a running member's data to the other members, then remove it from the ring"),
    Command("stay", "members", "stay_arguments", "stay",
            "call off the leave of a member"),
    Command("remove", "members", "remove_arguments", "remove",
            "remove a permanently failed member, and rebuild its copies from other members"),
    Command("recover", "members", "recover_arguments", "recover",
            "unblock a ring that has permanently lost a majority of its voting members"),
    Command("drop-region", "members", "drop_region_arguments", "drop_region",
            "remove a region with all its members, or give up one that is permanently lost"),
    Command("regroup", "members", "regroup_arguments", "regroup",
            "gather the partitions into few sets of owners now, so that calls cost less"),
    Command("change-n", "members", "change_n_arguments", "change_n",
            "raise or lower the number of copies of each key, while the ring serves"),
    Command("finish-upgrade", "members", "finish_upgrade_arguments", "finish_upgrade",
            "enable all features of this release in an upgraded ring, which then cannot go back"),
    Command("backup", "backups", "create_arguments", "create",
            "make an incremental backup of a running ring"),
    Command("backups", "backups", "find_arguments", "find",
            "list the backups in a directory or an object store"),
    Command("verify", "backups", "verify_arguments", "verify",
            "read a whole backup, and check that it can be restored"),
    Command("restore", "restore", "add_arguments", "run",
            "write the keys of a backup into a ring of any size"),
    Command("export", "export_import", "export_arguments", "export",
            "write a ring's keys to a JSON Lines or CBOR file, or back to Redis", add_json=False),
    Command("import", "export_import", "import_arguments", "import_",
            "load JSON, CSV, CBOR, a DynamoDB or Cassandra table, or Redis strings into a ring"),
    Command("keygen", "keygen", "add_arguments", "run",
            "generate a secret that encrypts a ring's traffic and authenticates its peers"),
    Command("inspect", "data_files", "inspect_arguments", "inspect",
            "print a write-ahead log, SSTable or manifest of a data directory as text"),
    Command("abandon", "data_files", "abandon_arguments", "abandon",
            "give up a stopped member's damaged rows and lost writes that have no other copy"),
    Command("rescue", "rescue", "add_arguments", "run",
            "back up the keys of a stopped member's directory, also if it was set aside"),
)  # fmt: skip


class _Parser(argparse.ArgumentParser):
    """Prints errors in one line, with a hint to the help."""

    def _get_value(self, action: argparse.Action, arg_string: str) -> Any:
        """Check a word of the command line. argparse calls this to convert each word."""
        # Refuse a secret or a password in an argument whose value might be printed. The action with
        # ``PARSER`` holds all words of the subcommand. They are skipped here, because the
        # subcommand's own parser checks them.
        if action.nargs != argparse.PARSER and (why := why_misplaced(action, arg_string)):
            raise argparse.ArgumentError(action, why)
        return super()._get_value(action, arg_string)

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse the arguments. If an unknown option names a setting, say where to put it."""
        arguments, unknown = super().parse_known_args(args, namespace)
        # Only the parser of a subcommand has a default for ``run``.
        for option in (word.partition("=")[0] for word in unknown if word.startswith("--")):
            if self.get_default("run") and (advice := self._advice(option[2:].replace("-", "_"))):
                self.error(f"unrecognized argument {option}: {advice}")
        return arguments, unknown

    def _advice(self, name: str) -> str | None:
        """What to do instead of the unknown option for this name; None if there is no advice."""
        options = self._option_string_actions
        if (spelled := f"--{name.replace('_', '-')}") in options:
            return f"write {spelled}"
        # Only a command with ``--cluster`` reads a ring's settings. A serializer is an object,
        # so it cannot be set in a variable, a URL or a file.
        if "--cluster" not in options or name == "serializer":
            return None
        # Only ``member`` has ``--seeds``.
        if "--seeds" not in options and name in ("address", "nodes", "seeds", "data_dir"):
            return "the ring is named by an argument without an option"
        if name in {field.name for field in fields(NodeConfig)}:
            return f"this setting comes from DYNAMOKV_{name.upper()}, the URL or the settings file"
        if "--seeds" in options:  # this command has an option for each setting
            return advice_for_guess(name, self._as_option)
        return None

    def _as_option(self, setting: str) -> str:
        option = f"--{setting.replace('_', '-')}"
        return option if option in self._option_string_actions else setting

    def error(self, message: str) -> NoReturn:
        self.exit(EXIT_USAGE, f"{self.prog}: {_one_line(message)} (see {self.prog} --help)\n")


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command. Returns its exit status."""
    words = sys.argv[1:] if argv is None else argv
    # If the first word names a command, build only its parser: the others would take 5 ms. They are
    # needed only for the general help, and for errors that list all commands.
    listed = tuple(it for it in COMMANDS if it.name in words[:1]) or COMMANDS
    return run_parsed(lambda: _parser(command_in(words), listed).parse_args(words))


def command_in(words: Sequence[str]) -> str:
    """The word of a command line that names the command; empty if there is none."""
    return next((word for word in words if not word.startswith("-")), "")


def run_parsed(parse: Callable[[], argparse.Namespace]) -> int:
    """Call ``parse``, and run the command that it has found. Reports the errors of both steps, and
    returns the exit status."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # for names that the locale cannot show
    try:
        arguments = parse()
        require_posix()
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
    except NoSnapshot as error:
        return _failed(error, EXIT_NO_SNAPSHOT)
    except (DynamoKVError, OSError) as error:  # an ``OSError`` if stdout is on a full disk
        return _failed(error, EXIT_FAILED)


@cache
def _parser(
    chosen: str | None = None, listed: tuple[Command, ...] = COMMANDS
) -> argparse.ArgumentParser:
    parser = _Parser(
        prog=PROGRAM,
        description="A key-value store that lives inside Python applications.",
        allow_abbrev=False,
    )
    parser.add_argument("--version", action="version", version=f"{PROGRAM} {__version__}")
    commands = parser.add_subparsers(metavar="COMMAND", required=True, parser_class=_Parser)
    for command in listed:
        command.add_to(commands, chosen)
    return parser


def _failed(error: Exception, code: int) -> int:
    print(f"{PROGRAM}: {type(error).__name__}: {_one_line(str(error))}", file=sys.stderr)
    return code


def _one_line(message: str) -> str:
    return printable(without_credentials(message))


def _close_stdout() -> None:
    """Send stdout to the null device, after the reader has closed the pipe. Otherwise the
    interpreter would print an error when it flushes stdout at its exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
