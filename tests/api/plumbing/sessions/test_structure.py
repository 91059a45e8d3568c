"""Each further kind of session, and each further way to wait for a request, has to get forks,
signals and cancellation right once more. So both are counted. ``pytest -s`` prints them."""

import ast
import re

from tests.documents import ROOT

SESSION_CLASSES_MAX = 6  # that of a transaction only refuses
WAITERS_MAX = 2


def definitions(folders, pattern):
    """The classes and functions of those files that match. Parsing all files would be slow."""
    for folder in folders:
        for path in sorted((ROOT / "dynamokv" / folder).rglob("*.py")):
            if re.search(pattern, text := path.read_text("utf-8")):
                yield from ast.parse(text).body


def test_few_classes_stand_for_a_session():
    """Those that can run a handle's requests, and all their subclasses."""
    found, known = set(), None
    while found != known:
        known = set(found)
        pattern = "|".join([r"def (call_all|requests)\(", *(rf"class .*\(.*{it}" for it in known)])
        for node in definitions(("api", "testing"), pattern):
            if isinstance(node, ast.ClassDef):
                methods = {getattr(it, "name", "") for it in node.body}
                if methods & {"call_all", "requests"} or known & {*map(ast.unparse, node.bases)}:
                    found.add(node.name)
    print(f"\nclasses that stand for a session: {len(found)} {sorted(found)}")  # noqa: T201
    assert "RingConnection" in found
    assert len(found) <= SESSION_CLASSES_MAX


def test_few_places_submit_wait_and_cancel():
    found = [
        f"{node.name}.{function.name}" if function is not node else node.name
        for node in definitions(("api", "contrib"), r"calls\.submit")
        for function in (node.body if isinstance(node, ast.ClassDef) else [node])
        if "calls.submit" in ast.unparse(function)
    ]
    found.remove("LoopScheduler.submit")  # for background work: it neither waits nor cancels
    print(f"\nplaces that submit, wait and cancel: {len(found)} {found}")  # noqa: T201
    assert 0 < len(found) <= WAITERS_MAX
