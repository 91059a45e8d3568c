"""The length of functions, and rules that the linter does not have, checked in the whole tree.

Knows the source only as text and syntax trees, and imports nothing of dynamokv. Every rule is a
function from one file to its findings, so that ``test_every_rule_bites`` can show each a bad file.
"""

from __future__ import annotations

import ast
import configparser
import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache
from graphlib import TopologicalSorter
from itertools import chain
from pathlib import Path, PurePosixPath
from typing import Final, TypeGuard

import pytest

from dynamokv.version import VERSION

ROOT: Final = Path(__file__).resolve().parents[1]

FUNCTION_LINES_MAX: Final = 70

PURE_PACKAGES: Final = ("causality", "merkle", "protocol", "ring")
FORBIDDEN_DIRECTLY: Final = frozenset({"importlib", "pathlib", "shutil", "tempfile"})
"""Beyond the list in setup.cfg. ``ports`` needs the name ``Path``, so a contract that also looks at
indirect imports cannot refuse these."""

SYNC_CALLS: Final = frozenset({"fsync", "fdatasync", "F_FULLFSYNC"})
PICKLE_WRITER: Final = "dynamokv/api/large/encoding.py"
PICKLE_WRITING: Final = frozenset({"pickle.dump", "pickle.HIGHEST_PROTOCOL", "pickle.PickleBuffer"})

SYNC_HOME: Final = "dynamokv/storage/files.py"
PICKLERS: Final = frozenset({"cloudpickle", "dill", "marshal", "pickle", "shelve"})
POLLING_HOME: Final = "tests/waiting.py"
"""The one file that may sleep: its helpers poll a condition until a deadline."""

CLOCKS_HOME: Final = "dynamokv/util/real_time.py"

TEXTS_HOME: Final = "dynamokv/wire/previous_release.py"
ERROR_TEXT: Final = r"[\w.]+\.detail|error\.args"
SEARCHES: Final = frozenset(
    {"count", "endswith", "find", "match", "partition", "search", "split", "startswith"}
)

OWN_PROGRAMS: Final = ("dynamokv/cli/", "dynamokv/storage/lsm/compaction/worker.py")
"""Their threads do not run in an application's process."""


@dataclass(frozen=True)
class Source:
    """One Python file. ``name`` is its path from the root, with slashes."""

    name: str
    text: str

    @property
    def nodes(self) -> tuple[ast.AST, ...]:
        """Of the tree, at any depth. They are not kept: a million of them would slow down each
        garbage collection of the tests that follow."""
        return tuple(ast.walk(ast.parse(self.text)))

    @property
    def package(self) -> str:
        """``protocol`` for dynamokv/protocol/coordinator/quorum_put.py, and nothing for files of
        the root or tests."""
        parts = PurePosixPath(self.name).parts
        return parts[1] if parts[0] == "dynamokv" and len(parts) > 2 else ""


@cache
def read_tree(folder: str) -> tuple[Source, ...]:
    paths = sorted((ROOT / folder).rglob("*.py"))
    sources = [Source(path.relative_to(ROOT).as_posix(), path.read_text("utf-8")) for path in paths]
    assert sources, f"no Python files under {folder}/: this test looked at nothing"
    return tuple(sources)


@cache
def forbidden_in_pure_code() -> frozenset[str]:
    config = configparser.ConfigParser()
    config.read(ROOT / "setup.cfg", "utf-8")
    listed = config["importlinter:contract:purity"]["forbidden_modules"].split()
    assert {"asyncio", "os", "random", "socket", "threading", "time", "zmq"} <= set(listed)
    return FORBIDDEN_DIRECTLY | frozenset(listed)


# Sizes: a finding has a number. Files and classes are as long as their subject needs.


def oversized(source: Source) -> Iterator[tuple[str, int]]:
    for name, node in _definitions(ast.parse(source.text), ""):
        if isinstance(node, _FUNCTIONS):
            size = (node.end_lineno or node.lineno) - node.lineno + 1
            if size > FUNCTION_LINES_MAX:
                yield f"{source.name}: lines of {name}", size


_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_BLOCKS = ("body", "handlers", "orelse", "finalbody", "cases")
_Definition = ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef


def _definitions(node: ast.AST, prefix: str) -> Iterator[tuple[str, _Definition]]:
    for child in chain.from_iterable(getattr(node, block, ()) for block in _BLOCKS):
        if isinstance(child, _Definition):
            yield prefix + child.name, child
            yield from _definitions(child, f"{prefix}{child.name}.")
        else:
            yield from _definitions(child, prefix)


@pytest.mark.slow
def test_nothing_outgrows_its_limit() -> None:
    found = dict(
        finding
        for source in (*read_tree("dynamokv"), *read_tree("tests"))
        for finding in oversized(source)
    )
    assert not found, f"split these: {_listed(found)}"


def _listed(sizes: dict[str, int]) -> str:
    return "".join(f"\n  {name}: {size}" for name, size in sorted(sizes.items()))


# Habits: a finding is a line number and what is wrong there.

Finding = tuple[int, str]
Rule = Callable[[Source], Iterator[Finding]]


def builtin_hash(source: Source) -> Iterator[Finding]:
    """Salted per process, so that it must not reach wire, disk or placement."""
    for node in source.nodes:
        if _calls(node, "hash"):
            yield node.lineno, "hash() differs between processes: use xxhash"


def fsync_outside_files(source: Source) -> Iterator[Finding]:
    """One file knows how durability is asked for, so one file can be made to fail."""
    if source.name == SYNC_HOME:
        return
    nodes = source.nodes
    for line, names in _imports(nodes):
        for name in names:
            if name.rpartition(".")[2] in SYNC_CALLS:
                yield line, f"{name} belongs in {SYNC_HOME}"
    for node in nodes:
        if isinstance(node, ast.Attribute) and node.attr in SYNC_CALLS:
            owner = ast.unparse(node.value)
            if owner in ("os", "fcntl"):
                yield node.lineno, f"{owner}.{node.attr} belongs in {SYNC_HOME}"


def pickling(source: Source) -> Iterator[Finding]:
    """Bytes from a peer or a disk must never choose what code runs. The cache for Django is the one
    exception, by way of Django's own serializer: docs/libraries/django.md warns of it. One file
    may write the pickles of caches, to bound their size, but cannot read any."""
    for line, names in _imports(source.nodes):
        if source.name == PICKLE_WRITER and PICKLE_WRITING.issuperset(names):
            continue
        if any(name.lstrip("_").partition(".")[0] in PICKLERS for name in names):
            yield line, "no pickle, and nothing built on it"


def impure(source: Source) -> Iterator[Finding]:
    """The core decides and never performs: see docs/internals/architecture.md."""
    if source.package not in PURE_PACKAGES:
        return
    forbidden, nodes = forbidden_in_pure_code(), source.nodes
    for line, names in _imports(nodes):
        for name in names:
            if forbidden & {name, *_parents(name)}:
                yield line, f"{name} may not be imported by {source.package}: hand it in"
    for node in nodes:
        if _calls(node, "open") or _calls(node, "__import__"):
            yield node.lineno, f"{source.package} opens no file and imports nothing at run time"


def foreign_assignment(source: Source) -> Iterator[Finding]:
    """The parts of a member's state stay in place, and its health changes by named events."""
    if source.package not in ("protocol", "runtime", "testing"):
        return
    for node in source.nodes:
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            owner = ast.unparse(node.value)
            if owner.endswith(("state", "health")):
                yield node.lineno, f"only {owner} itself assigns its {node.attr}: call a method"


def unmasked_thread(source: Source) -> Iterator[Finding]:
    """A plain thread accepts the signals that the application has blocked."""
    if source.name.startswith(OWN_PROGRAMS):
        return
    for node in source.nodes:
        if isinstance(node, ast.Call) and ast.unparse(node.func) in ("Thread", "threading.Thread"):
            yield node.lineno, "start one of the threads of dynamokv/util/threads.py"


def stoppable_clock(source: Source) -> Iterator[Finding]:
    """freezegun stops these clocks, and a wait that reads one never ends."""
    if source.name.startswith((*OWN_PROGRAMS, "dynamokv/bench/", CLOCKS_HOME)):
        return
    nodes = source.nodes
    used = [(it.lineno, [ast.unparse(it)]) for it in nodes if isinstance(it, ast.Attribute)]
    for line, names in (*used, *_imports(nodes)):
        if any(name.startswith(("time.monotonic", "time.perf_counter")) for name in names):
            yield line, f"measure durations with the clocks of {CLOCKS_HOME}"


def branch_on_text(source: Source) -> Iterator[Finding]:
    """The text of a failure is for people. Rewording it must not change what a process does."""
    if source.name == TEXTS_HOME:
        return
    for node in source.nodes:
        if isinstance(node, ast.Compare):
            texts = [node.left, *node.comparators]
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            texts = [node.func.value, *node.args] if node.func.attr in SEARCHES else []
        else:
            continue
        if any(re.fullmatch(ERROR_TEXT, ast.unparse(it)) for it in texts):
            yield node.lineno, "read its cause, and not its text"


def sleeping(source: Source) -> Iterator[Finding]:
    """A sleep is either too short on a busy machine or too long on every other."""
    if source.name == POLLING_HOME:
        return
    nodes = source.nodes
    bare = {
        name
        for _, names in _imports(nodes)
        for name in names
        if name in ("time.sleep", "asyncio.sleep")
    }
    for node in nodes:
        if not isinstance(node, ast.Call) or _is_zero(node.args[:1]):
            continue
        if (bare and _calls(node, "sleep")) or (
            isinstance(node.func, ast.Attribute)
            and node.func.attr == "sleep"
            and ast.unparse(node.func) in ("time.sleep", "asyncio.sleep")
        ):
            yield node.lineno, f"tests never sleep: wait for a condition (see {POLLING_HOME})"


def _calls(node: ast.AST, name: str) -> TypeGuard[ast.Call]:
    return isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == name


def _is_zero(arguments: list[ast.expr]) -> bool:
    return bool(arguments) and isinstance(arguments[0], ast.Constant) and arguments[0].value == 0


def _parents(name: str) -> Iterator[str]:
    while "." in name:
        name = name.rpartition(".")[0]
        yield name


def _imports(nodes: tuple[ast.AST, ...]) -> Iterator[tuple[int, list[str]]]:
    """Imports at any depth, by full dotted name: ``from os import path`` gives ``os.path``."""
    for node in nodes:
        if isinstance(node, ast.Import):
            yield node.lineno, [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            yield node.lineno, [f"{node.module or ''}.{alias.name}" for alias in node.names]


SIGNS: Final[dict[Rule, str]] = {
    builtin_hash: r"\bhash\b",
    fsync_outside_files: "|".join(SYNC_CALLS),
    pickling: "|".join(PICKLERS),
    impure: "",
    foreign_assignment: r"(state|health)\.",
    unmasked_thread: r"\bThread\(",
    stoppable_clock: r"\b(import|from) time\b",
    branch_on_text: ERROR_TEXT,
    sleeping: "sleep",
}
"""What stands in the text of every file that breaks a rule: all others need not be parsed."""


def findings_of(rule: Rule, source: Source) -> list[Finding]:
    return list(rule(source)) if re.search(SIGNS[rule], source.text) else []


RULES: Final[tuple[tuple[Rule, tuple[str, ...]], ...]] = (
    (builtin_hash, ("dynamokv",)),
    (fsync_outside_files, ("dynamokv",)),
    (pickling, ("dynamokv",)),
    (impure, ("dynamokv",)),
    (foreign_assignment, ("dynamokv",)),
    (unmasked_thread, ("dynamokv",)),
    (stoppable_clock, ("dynamokv",)),
    (branch_on_text, ("dynamokv",)),
    (sleeping, ("tests",)),
)


@pytest.mark.slow
@pytest.mark.parametrize(("rule", "folders"), RULES, ids=[rule.__name__ for rule, _ in RULES])
def test_rule_holds(rule: Rule, folders: tuple[str, ...]) -> None:
    findings = [
        f"\n  {source.name}:{line}: {what}"
        for folder in folders
        for source in read_tree(folder)
        for line, what in findings_of(rule, source)
    ]
    assert not findings, "".join(findings)


def test_purity_has_something_to_hold() -> None:
    seen = {source.package for source in read_tree("dynamokv")} & set(PURE_PACKAGES)
    assert {"causality", "protocol", "ring"} <= seen


@pytest.mark.slow
def test_no_modules_import_each_other_in_a_circle() -> None:
    """Imports inside functions and under ``TYPE_CHECKING`` count too. Only a blocking class and
    its asyncio twin know each other, because ``.asyncio`` and ``.blocking`` return each other.
    And the generated methods of a store return the blocking classes."""
    graph = pytest.importorskip("grimp").build_graph("dynamokv", cache_dir=None)
    for folder in "", ".atomic", ".counters", ".sets":
        package = f"dynamokv.api{folder}"
        graph.remove_import(importer=f"{package}.blocking", imported=f"{package}.asynchronous")
    for module in "atomic.blocking", "counters.blocking", "sets.blocking":
        graph.remove_import(
            importer="dynamokv.api._generated.store", imported=f"dynamokv.api.{module}"
        )
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    assert len(list(TopologicalSorter(imports).static_order())) > 100


SHARED_CLASS_NAMES: Final = frozenset({"DynamoKVCache", "Monitor"})
"""Public twins: the same adapter for two frameworks."""


def test_a_class_name_is_defined_once() -> None:
    """So a search for a name finds one class, and a traceback names it."""
    homes = defaultdict[str, list[str]](list)
    for source in read_tree("dynamokv"):
        for name in re.findall(r"^class (\w+)", source.text, re.MULTILINE):
            homes[name].append(source.name)
    shared = {name: files for name, files in homes.items() if len(files) > 1}
    assert shared.keys() == SHARED_CLASS_NAMES, "give each other class a name of its own"


def test_every_folder_is_a_package() -> None:
    """A folder without ``__init__.py`` works from a checkout and is missing from the wheel."""
    folders = {str(PurePosixPath(source.name).parent) for source in read_tree("dynamokv")}
    packages = {
        str(PurePosixPath(s.name).parent) for s in read_tree("dynamokv") if "__init__" in s.name
    }
    assert folders == packages


BAD_FILES: Final[tuple[tuple[Rule, str, str], ...]] = (
    (builtin_hash, "dynamokv/ring/x.py", "slot = hash(key) % 8\n"),
    (fsync_outside_files, "dynamokv/storage/lsm/wal/log.py", "import os\nos.fsync(3)\n"),
    (fsync_outside_files, "dynamokv/storage/lsm/wal/log.py", "from os import fdatasync\n"),
    (pickling, "dynamokv/wire/x.py", "import pickle\n"),
    (pickling, "dynamokv/wire/x.py", "def f():\n    from _pickle import loads\n"),
    (impure, "dynamokv/protocol/x.py", "import time\n"),
    (impure, "dynamokv/causality/x.py", "import os.path\n"),
    (impure, "dynamokv/merkle/x.py", "from concurrent.futures import Executor\n"),
    (impure, "dynamokv/ring/x.py", "from dynamokv import config\n"),
    (impure, "dynamokv/ring/x.py", "from dynamokv.config import NodeConfig\n"),
    (impure, "dynamokv/ring/x.py", "rows = open(name).read()\n"),
    (foreign_assignment, "dynamokv/protocol/x.py", "self._state.health.writable = False\n"),
    (unmasked_thread, "dynamokv/backup/x.py", "threading.Thread(target=f).start()\n"),
    (unmasked_thread, "dynamokv/contrib/x.py", "Thread(target=f).start()\n"),
    (stoppable_clock, "dynamokv/api/x.py", "import time\nnow = time.monotonic()\n"),
    (stoppable_clock, "dynamokv/api/x.py", "from time import perf_counter\n"),
    (branch_on_text, "dynamokv/api/x.py", "is_held = reply.detail == HELD\n"),
    (branch_on_text, "dynamokv/api/x.py", "is_held = HELD in error.args\n"),
    (branch_on_text, "dynamokv/api/x.py", "member = reply.detail.partition(' runs ')[0]\n"),
    (sleeping, "tests/x.py", "import time\ntime.sleep(0.1)\n"),
    (sleeping, "tests/x.py", "import asyncio\nasync def f():\n    await asyncio.sleep(delay)\n"),
    (sleeping, "tests/x.py", "from time import sleep\nsleep(1)\n"),
)


@pytest.mark.parametrize(("rule", "name", "text"), BAD_FILES)
def test_every_rule_bites(rule: Rule, name: str, text: str) -> None:
    assert findings_of(rule, Source(name, text))


GOOD_FILES: Final[tuple[tuple[Rule, str, str], ...]] = (
    (builtin_hash, "dynamokv/x.py", "def f(self):\n    return self.hash(1), hash_key(2)\n"),
    (fsync_outside_files, SYNC_HOME, "import os\nos.fsync(3)\n"),
    (fsync_outside_files, "dynamokv/x.py", "file.sync()\nmode = Durability.FSYNC\n"),
    (pickling, "dynamokv/x.py", "import json\n"),
    (impure, "dynamokv/runtime/x.py", "import time\n"),
    (impure, "dynamokv/ring/x.py", "from dynamokv import limits\nimport bisect\n"),
    (unmasked_thread, "dynamokv/contrib/x.py", "MaskedThread(target=f).start()\n"),
    (unmasked_thread, "dynamokv/cli/x.py", "threading.Thread(target=f).start()\n"),
    (sleeping, "tests/x.py", "import asyncio\nasync def f():\n    await asyncio.sleep(0)\n"),
    (stoppable_clock, "dynamokv/api/x.py", "import time\nnow = real_time.monotonic()\n"),
    (branch_on_text, "dynamokv/api/x.py", "raise Overloaded(reply.detail)\n"),
    (sleeping, "tests/x.py", "clock.sleep(5)\n"),
    (sleeping, POLLING_HOME, "import time\ntime.sleep(0.01)\n"),
)


@pytest.mark.parametrize(("rule", "name", "text"), GOOD_FILES)
def test_no_rule_bites_the_innocent(rule: Rule, name: str, text: str) -> None:
    assert not list(rule(Source(name, text)))


def test_a_function_may_have_70_lines_and_no_more() -> None:
    text = "class A:\n  def f(self):\n" + "    g()\n" * 69
    assert not list(oversized(Source("x.py", text)))
    assert list(oversized(Source("x.py", text + "    g()"))) == [("x.py: lines of A.f", 71)]


def test_the_package_has_the_version_of_its_metadata() -> None:
    assert f'\nversion = "{VERSION}"\n' in (ROOT / "pyproject.toml").read_text()
