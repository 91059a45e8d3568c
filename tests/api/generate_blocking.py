"""``python -m tests.api.generate_blocking``: write ``dynamokv/api/_generated/``.

Each public method of an asyncio class is copied without ``async`` and ``await``, into a base class
of its blocking twin. The twin itself has the private and special methods, and those in ``BY_HAND``.
``test_parity`` fails if the result is outdated.
"""

import ast
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

API = Path(__file__).resolve().parents[2] / "dynamokv" / "api"


class Twin(NamedTuple):
    asynchronous: str
    blocking: str
    bases: str
    """Of the generated class."""
    needs: str = ""
    """The attributes that its methods expect of the blocking class, separated by semicolons."""


PAGED = "_paged: Callable[..., Iterator[Any]]"
FILES = {
    ("asynchronous.py", "blocking.py", "store.py"): (
        Twin("AsyncStore", "BlockingStore", "BaseStore, PointsAtCalls", f"_run: Run; {PAGED}"),
        Twin("AsyncOrderedBucket", "OrderedBucket", "BlockingStoreMethods[V]"),
    ),
    ("atomic/asynchronous.py", "atomic/blocking.py", "atomic.py"): (
        Twin("AsyncAtomicBucket", "AtomicBucket", "BaseStore", f"_run: Run; {PAGED}"),
        Twin("AsyncOrderedAtomicBucket", "OrderedAtomicBucket", "AtomicBucketMethods[V]"),
    ),
    ("sets/asynchronous.py", "sets/blocking.py", "sets.py"): (
        Twin("AsyncSetBucket", "SetBucket", "BaseStore", f"_run: Run; {PAGED}"),
    ),
    ("counters/asynchronous.py", "counters/blocking.py", "counters.py"): (
        Twin("AsyncCounterBucket", "CounterBucket", "BaseStore", f"_run: Run; {PAGED}"),
    ),
    ("management.py", "management.py", "management.py"): (
        Twin(
            "AsyncManagement",
            "BlockingManagement",
            "BlockingStore",
            "_manage: Callable[..., dict[str, Any]]",
        ),
        Twin("AsyncMemberRole", "BlockingMemberRole", "BlockingManagementMethods", "node_id: Any"),
        Twin("AsyncClientRole", "BlockingClientRole", "BlockingManagementMethods"),
    ),
}
"""The file of the asyncio classes, that of the blocking ones, and the generated one."""

ASYNCIO_ONLY = {"blocking"}
BY_HAND = {
    "BlockingStore.get",
    "BlockingStore.put",
    "BlockingStore.bucket",
    "BlockingStore.ordered",
    "AtomicBucket.ordered",
    "BlockingClientRole.ring",
}
"""Methods whose bodies really differ, or that make a blocking class."""

IMPORTS = """
from collections.abc import Callable, Iterator
from dynamokv.api.atomic.calls import Run
"""
"""Beside those of the asyncio file. The unused ones are removed."""

REPLACEMENTS = (
    (r"\b(async|await) ", ""),
    (r"\bAwaitable\[T\]", "T"),
    (r"\bAsyncStore\b", "BlockingStore"),
    (r"\bAsync(?=[A-Z])", ""),
    (r"\.asynchronous\b", ".blocking"),
    (r"\bfor (\w+) in (.+):\n +yield \1\n", r"yield from \2\n"),
)


def blocking(text):
    for pattern, replacement in REPLACEMENTS:
        text = re.sub(pattern, replacement, text)
    return text


def class_in(text, name):
    [kind] = [it for it in ast.parse(text).body if getattr(it, "name", "") == name]
    return kind


def public_methods(file, class_name):
    """The text of each by its name, with its overloads; also that of an alias."""
    text = (API / file).read_text("utf-8")
    kind = class_in(text, class_name)
    lines, found, name = text.splitlines(keepends=True), {}, "_"
    for part in kind.body[1:]:
        if not isinstance(part, ast.Expr):  # else it is the docstring of an alias
            name = (
                part.targets[0].id if isinstance(part, ast.Assign) else getattr(part, "name", "_")
            )
        first = min(it.lineno for it in (part, *getattr(part, "decorator_list", ())))
        if not name.startswith("_") and name not in ASYNCIO_ONLY:
            found[name] = found.get(name, "") + "".join(lines[first - 1 : part.end_lineno])
    return found


def generated_class(source, twin):
    methods = public_methods(source, twin.asynchronous)
    copied = [text for name, text in methods.items() if f"{twin.blocking}.{name}" not in BY_HAND]
    body = blocking("\n".join(copied))
    body = body.replace(f"self: {twin.blocking}[", f"self: {twin.blocking}Methods[")
    kind = class_in((API / source).read_text("utf-8"), twin.asynchronous)
    parameters = "".join(f"[{ast.unparse(it)}]" for it in kind.type_params)
    return (
        f"class {twin.blocking}Methods{parameters}({twin.bases}):\n"
        f'    """The methods that ``{twin.blocking}`` has from ``{twin.asynchronous}``."""\n\n'
        f"    {twin.needs}\n\n{body}\n"
    )


def generated_file(source, handwritten, twins):
    """Not yet formatted. It begins like the asyncio file, with its imports."""
    text = (API / source).read_text("utf-8")
    head = text[
        text.index("from __future__") : re.search("^(@|class )", text, re.MULTILINE).start()
    ]
    module = "dynamokv.api." + handwritten.removesuffix(".py").replace("/", ".")
    head = re.sub(rf".*from {module} import .*\n", "", blocking(head))
    head = re.sub(r"from dynamokv.api._generated.* \([^)]*\)\n", "", head)
    head = head.replace("\n\n", IMPORTS, 1)
    classes = "\n".join(generated_class(source, twin) for twin in twins)
    return f'"""Generated from ``api/{source}``: edit that."""\n\n{head}\n{classes}'


if __name__ == "__main__":
    for (source, handwritten, target), twins in FILES.items():
        text = generated_file(source, handwritten, twins)
        (API / "_generated" / target).write_text(text, "utf-8")
    for command in "format", "check --fix-only", "format":
        ruff = [sys.executable, "-m", "ruff", *command.split(), "--quiet", API / "_generated"]
        subprocess.run(ruff, check=True)
