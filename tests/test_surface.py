"""What ``import dynamokv`` offers is what ``__all__`` says: sorted, complete, and nothing besides.

Everything else is private by this test, whatever its name, and may change without notice.
"""

from __future__ import annotations

import inspect
import pkgutil
import subprocess
import sys
from pathlib import Path
from types import ModuleType
from typing import Final

import pytest

import dynamokv
from dynamokv import errors

ROOT: Final = Path(__file__).resolve().parents[1]

PROMISED: Final = frozenset(
    {
        "AsyncNode",
        "Bucket",
        "Client",
        "Consistency",
        "DistributedKVStore",
        "Entry",
        "Node",
        "NodeConfig",
        "Receipt",
        "connect",
        "from_url",
        "join",
        "join_async",
    }
)
"""Names that examples, documentation and applications build on. Every error is promised too."""


def surface() -> list[str]:
    assert hasattr(dynamokv, "__all__"), "dynamokv/__init__.py has to list its names in __all__"
    return list(dynamokv.__all__)


def test_the_surface_is_sorted_and_names_nothing_twice() -> None:
    assert surface() == sorted(set(surface()))


def test_every_name_resolves() -> None:
    missing = [name for name in surface() if not hasattr(dynamokv, name)]
    assert not missing


def test_nothing_public_is_left_out() -> None:
    public = {
        name
        for name, value in vars(dynamokv).items()
        if not name.startswith("_")
        and not isinstance(value, ModuleType)
        and type(value).__module__ != "__future__"
    }
    assert public
    assert not public - set(surface())


def test_the_promised_names_are_there() -> None:
    assert set(surface()) >= PROMISED


def test_every_error_can_be_caught_by_its_public_name() -> None:
    tree = {
        name
        for name, value in vars(errors).items()
        if inspect.isclass(value) and issubclass(value, errors.DynamoKVError)
    }
    assert "DynamoKVError" in tree
    assert tree <= set(surface())
    assert all(getattr(dynamokv, name) is getattr(errors, name) for name in tree)


DOCUMENTED_PATHS: Final = """
    backup.create config.NodeConfig contrib.asgi.Monitor contrib.asgi.lifespan contrib.asgi.using
    contrib.django.DynamoCache contrib.flask.Sessions contrib.prometheus.Collector
    contrib.wsgi.Monitor errors.CorruptionError ports.Row storage.files.DirectoryLock
    storage.files.RealFiles storage.lsm.compaction.worker storage.lsm.engine.LSMEngine
    storage.lsm.options.Compaction storage.lsm.options.LSMOptions storage.rocksdb.RocksDBEngine
    testing.Ring testing.RingFactory testing.SimulatedNode testing.disk
"""
"""The import paths that the pages and examples show."""


def test_documented_import_paths_keep_working() -> None:
    for path in DOCUMENTED_PATHS.split():
        assert pkgutil.resolve_name(f"dynamokv.{path}")


def printed(script: str, *arguments: str) -> set[str]:
    """The words that a new interpreter prints. It does not count as root, who may preload more."""
    command = [sys.executable, "-c", f"import os; os.geteuid = lambda: 1\n{script}", *arguments]
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    return set(run.stdout.split())


def test_the_import_is_light() -> None:
    """The kit and its tools are for those who ask for them, and a client has no store."""
    loaded = printed("import sys, dynamokv; print(*sys.modules)")
    assert "dynamokv.api.client" in loaded
    heavy = {
        "difflib",
        "dynamokv.cli",
        "dynamokv.contrib",
        "dynamokv.protocol.node_state",
        "dynamokv.ring.planner",
        "dynamokv.storage",
        "dynamokv.testing",
        "hypothesis",
        "pydantic",
        "pytest",
        "tomllib",
        "typing_extensions",
        "uuid",
        "uvloop",
        "zmq.asyncio",
        "zstandard",
    }
    assert not loaded & heavy


@pytest.mark.slow
def test_a_member_needs_nothing_more_of_python_after_the_import() -> None:
    """A service that has given up its rights may not be able to read it any more."""
    script = "import sys, dynamokv; before = {*sys.modules}; dynamokv.join; "
    later = printed(script + "print(*{*sys.modules} - before)")
    assert "dynamokv.api.node" in later
    assert not {it for it in later if it.partition(".")[0] in sys.stdlib_module_names}


@pytest.mark.slow
def test_the_import_compiles_little() -> None:
    """``typing.NamedTuple`` and ``dataclass`` compile source text for each class and field: 500
    pieces, and a third of the import, before ``dynamokv.util.classes`` was there."""
    script = """
import asyncio, zmq, cbor2, xxhash, sys
pieces = []
def hook(event, about):
    # A whole module is compiled where its bytecode is not kept.
    if event == "compile" and not str(about[1]).endswith(".py"):
        pieces.append(event)
sys.addaudithook(hook)
import dynamokv
print(len(pieces))
"""
    (pieces,) = printed(script)
    assert 0 < int(pieces) <= 87


def test_a_client_has_loaded_all_that_it_needs() -> None:
    """A first call that imports modules only hides what the import costs."""
    script = """
import sys, dynamokv
before = {*sys.modules}
with dynamokv.connect(sys.argv[1:]) as client:
    client.put("k", ["v"])
    assert client.get("k") == ["v"]
print(*{*sys.modules} - before, "end")
"""
    with dynamokv.join() as kv:
        assert printed(script, kv.address) <= {"end", "ipaddress", "encodings.idna"}


OF_A_MEMBER = {"dynamokv.protocol.node_state", "dynamokv.storage.lsm.engine"}


@pytest.mark.slow
def test_no_name_or_adapter_of_a_client_imports_the_member() -> None:
    """Any lazy name, such as ``sort_key``, loaded the core and the storage engine."""
    script = """
import sys, dynamokv
for name in {*dynamokv.__all__} - {"AsyncNode", "Node", "join", "join_async"}:
    getattr(dynamokv, name)
from dynamokv.contrib import asgi, cachelib, celery, channels, django, fastapi, flask
from dynamokv.contrib import flask_caching, limits, prometheus, wsgi
dynamokv.from_url("dynamokv://127.0.0.1:1")
django.DynamoCache("127.0.0.1:1", {})
print(*sys.modules)
"""
    loaded = printed(script)
    assert "dynamokv.api.locks.blocking" in loaded
    assert not loaded & OF_A_MEMBER


@pytest.mark.slow
@pytest.mark.parametrize("words", ["get RING k", "put RING k 1", "keys RING", "status RING"])
def test_a_command_imports_only_what_it_needs(words: str) -> None:
    script = """
import sys, dynamokv.cli
assert dynamokv.cli.main(sys.argv[1:]) == 0
print(*sys.modules)
"""
    with dynamokv.join() as kv:
        kv.put("k", 1)
        loaded = printed(script, *words.replace("RING", kv.address).split())
    assert "dynamokv.cli.connection" in loaded
    assert not loaded & {*OF_A_MEMBER, "dynamokv.backup", "dynamokv.cli.member"}


@pytest.mark.slow
def test_members_come_with_their_names() -> None:
    script = "import sys; from dynamokv import join; print(*sys.modules)"
    assert {"dynamokv.protocol.node", "dynamokv.storage.lsm.engine"} <= printed(script)


@pytest.mark.slow
def test_a_member_has_loaded_all_that_it_needs() -> None:
    """A service may lose sight of its code before it joins, as by ``chroot``."""
    script = "import sys; from dynamokv import join; before = {*sys.modules}; join().close(); "
    assert printed(script + "print(*{*sys.modules} - before)") <= {"encodings.idna"}
