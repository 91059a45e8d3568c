"""Outside ``api/``, the package reaches a handle only through ``api/for_adapters/internals.py``."""

import ast
import re
from functools import cache

import pytest

import dynamokv
from dynamokv.api.for_adapters.internals import Internals, lazy_opening
from dynamokv.testing import Ring
from tests.test_tidy import Source, read_tree

USERS = ("backup", "bulk", "cli", "contrib", "import_export", "testing")
"""The import contracts let no other package see a handle."""


def bases_of(node):
    return {name for base in node.bases for name in re.findall(r"\w+", ast.unparse(base))}


def handles_among(sources, known):
    """The classes that inherit from the known ones, and those themselves."""
    classes = [it for source in sources for it in source.nodes if isinstance(it, ast.ClassDef)]
    while more := {it.name for it in classes if bases_of(it) & known} - known:
        known = known | more
    return [it for it in classes if it.name in known]


def own_names(handle):
    """The methods of a class, and its attributes."""
    for node in ast.walk(handle):
        match node:
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.Name(name, ast.Store()):
                yield name
            case ast.Attribute(ast.Name("self" | "cls"), name):
                yield name


@cache
def api():
    """The names of the handles' classes, and their private names."""
    roots = {"BaseStore", "Holder", "ThreadHandle", "MemberRole", "HandleWithSession"}
    handles = handles_among(read_tree("dynamokv/api"), roots)
    private = {name for it in handles for name in own_names(it) if re.match("_[a-z]", name)}
    return {it.name for it in handles}, private


def private_uses(source):
    classes, private = api()
    used = {name for it in handles_among([source], classes) for name in own_names(it)}
    for node in source.nodes:
        match node:
            case ast.Attribute(owner, name) if name in private:
                if ast.unparse(owner) not in ("self", "cls", "super()"):
                    used.add(name)
            case ast.Call(ast.Name(called) | ast.Attribute(_, called), given) if "attr" in called:
                texts = [str(it.value) for it in given if isinstance(it, ast.Constant)]
                used.update(".".join(texts).split("."))
    return used & private


@pytest.mark.slow
def test_no_file_outside_the_api_uses_a_private_name_of_a_handle():
    sources = [source for package in USERS for source in read_tree(f"dynamokv/{package}")]
    assert {it.name: names for it in sources if (names := private_uses(it))} == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        "self._kv._scope.clock",
        "Client._lazy(config)",
        "getattr(store, '_session', None)",
        "operator.attrgetter('lock._terms')",
        "class Mine(dynamokv.Node):\n  def _manage(self): ...",
        "class A(Bucket[int]): ...\nclass B(A):\n  def f(self): self._run(call)",
    ],
)
def test_each_kind_of_use_is_found(text):
    assert private_uses(Source("dynamokv/contrib/x.py", text))


def test_looking_at_a_handle_does_not_open_it(tmp_path):
    with dynamokv.from_url(f"dynamokv://{tmp_path}") as node:
        assert Internals(node).known_topology() is None
        assert not lazy_opening(node).opened


def test_the_topology_is_known_while_the_handle_is_usable():
    with Ring(1) as ring:
        internals = Internals(ring[0].bucket("carts"))
        assert internals.known_topology().cluster_id.hex() == ring[0].status()["cluster_id"]
        ring[0].close()
        assert internals.known_topology() is None
        with pytest.raises(dynamokv.ClosedError):
            internals.topology()
