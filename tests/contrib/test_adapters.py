"""The adapters for other libraries use the public API alone, and cost nothing until imported."""

import ast
import runpy
import sys

import pytest

import dynamokv
from tests.documents import ROOT, run_python

ADAPTERS = {
    "cachelib": "cachelib",
    "celery": "celery",
    "flask_caching": "flask-caching",
    "key_value": "key-value",
    "limits": "limits",
}
"""The extra of each adapter. An adapter has the name of its library."""

PARTS = ("celery_chords", "celery_waits")
"""Further modules of the adapters."""

SHARED = {
    "dynamokv.errors",
    "dynamokv.util.durations",
    "dynamokv.util.interrupts",
    "dynamokv.util.logs",
    "dynamokv.util.real_time",
    "dynamokv.util.threads",
    "dynamokv.contrib.boot",
    "dynamokv.config.parsing",
    "dynamokv.api.large.encoding",
    "dynamokv.api.large.heads",
    "dynamokv.api.plumbing.tracing",
    "dynamokv.api.serializers.value_size",
}
SHARED |= {f"dynamokv.contrib.{name}" for name in (*PARTS, "extras", "sharing")}
"""What adapters may import besides. None of it reads or writes a store."""

SHARED |= {"dynamokv.api.large.bucket"}
"""An atomic bucket with large entries, whose format all adapters share."""

SHARED |= {"dynamokv.api.for_adapters.internals", "dynamokv.api.plumbing.atomic_request"}
"""For the retries of a chord: a transaction within the application's own, and ``RetryToken``."""

OF_CELERY = {"_cache", "_maybe_set_cache"}
"""How each of Celery's backends fills its result objects."""


def trespasses(text):
    """What the source uses of dynamokv beyond ``__all__``, and private attributes of others."""
    for node in ast.walk(ast.parse(text)):
        match node:
            case ast.Import(names=names):
                for alias in names:
                    if alias.name.startswith("dynamokv") and ast.unparse(alias) != "dynamokv":
                        yield ast.unparse(alias)
            case ast.ImportFrom(module="dynamokv", names=names):
                yield from (it.name for it in names if it.name not in dynamokv.__all__)
            case ast.ImportFrom(module="dynamokv.contrib", names=names):
                yield from (it.name for it in names if it.name not in ADAPTERS)
            case ast.ImportFrom(module=str(module)) if module.startswith("dynamokv."):
                if module not in SHARED:
                    yield module
            case ast.Attribute(value=ast.Name(id="dynamokv"), attr=name):
                if name not in dynamokv.__all__:
                    yield name
            case ast.Attribute(value=owner, attr=name):
                is_private = name.startswith("_") and not name.endswith("__")
                is_private &= name not in OF_CELERY
                if is_private and ast.unparse(owner) not in ("self", "cls", "super()"):
                    yield name


@pytest.mark.parametrize("name", [*ADAPTERS, *PARTS])
def test_an_adapter_uses_the_public_api_alone(name):
    assert not list(trespasses((ROOT / "dynamokv" / "contrib" / f"{name}.py").read_text("utf-8")))


@pytest.mark.parametrize(
    "text",
    [
        "import dynamokv.api.url",
        "import dynamokv as d",
        "from dynamokv import limits",
        "from dynamokv.contrib import flask_store",
        "from dynamokv.api.plumbing.calls import Scope",
        "dynamokv.api.url",
        "self._kv._session",
    ],
)
def test_a_trespass_is_found(text):
    assert list(trespasses(text))


@pytest.mark.slow
def test_dynamokv_loads_none_of_the_libraries(tmp_path):
    script = "import sys; from dynamokv import *; print(*sys.modules)"
    loaded = set(run_python("-c", script, cwd=tmp_path).stdout.split())
    assert "dynamokv.api.node" in loaded
    assert not loaded & {*ADAPTERS, "pydantic", "redis"}


@pytest.mark.parametrize(("name", "extra"), ADAPTERS.items())
def test_without_its_library_an_adapter_names_the_extra(name, extra, monkeypatch):
    for module in {name, *sys.modules}:
        if module.partition(".")[0] == name:
            monkeypatch.setitem(sys.modules, module, None)
    with pytest.raises(ModuleNotFoundError, match=rf"{name}.*pip install 'dynamokv\[{extra}\]'"):
        runpy.run_path(str(ROOT / "dynamokv" / "contrib" / f"{name}.py"))
