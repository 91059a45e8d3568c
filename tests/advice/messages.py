"""The texts of the package that name a command, a management call or a setting.

A message is known by its file, the function or constant that holds it, and what it names. So its
wording may change. ``python -m tests.advice.messages`` prints them all.

Rules:
    - A name such as ``data_dir``, ``leave()`` or ``dynamokv rescue`` counts wherever it stands.
    - A name that is also a plain word, such as ``seeds``, counts where the text gives an order.
    - A text that embeds such a constant, or the advice to recover, is a message of its own, because
      the same advice may cure one trouble and not another.
    - Docstrings and the help of the command line are no messages.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from dataclasses import fields

from dynamokv.cli.commands import COMMANDS
from dynamokv.config import ClientConfig, NodeConfig
from tests.documents import ROOT
from tests.simulation.platform.advice import VERBS

PACKAGE = ROOT / "dynamokv"

SETTINGS = {it.name for config in (NodeConfig, ClientConfig) for it in fields(config)}
CALLS = ("remove", "recover", "regroup", "leave", "stay", "plan", "limit_rate")
"""The management calls, except those that the names of commands such as ``change-n`` cover."""

_COMMANDS = "|".join(it.name for it in COMMANDS)
_NAMES = [*SETTINGS, *_COMMANDS.split("|"), "accept-loss", "accept-risk"]
_COMPOUND = "|".join(re.sub("[-_]", "[-_]", it) for it in _NAMES if not it.isalpha())
_PLAIN = "|".join(filter(str.isalpha, SETTINGS))

_ANYWHERE = re.compile(
    rf"\b({_COMPOUND})\b"
    rf"|(?:-m dynamokv |`dynamokv |`|the command )({_COMMANDS})\b"
    rf"|\b({'|'.join(CALLS)})(?:_advice|_command)?\(\)"
    rf"|\b(?:set|setting) ({_PLAIN})\b|\b({_PLAIN}) setting|\{{({_PLAIN})\}}"
    r"|(?:or|;) (remove) (?:it|them|those|the members)(?: from the ring| that|$)"
    r"|\b(restore) (?:a|another) backup|or (drop) (?:a|the) region"
)
_ORDER = re.compile(rf"(?:^|[:;,.] )(?:(?:so|or|and|also|then) )*(?:check|{VERBS})\b[^:;.]*", re.I)
_IN_AN_ORDER = re.compile(rf"\b(?:lower|raise|change) ({_PLAIN})\b|\b(seeds|secret|serializer)\b")
_BESIDE_AN_ORDER = re.compile(rf"\b({_PLAIN})=|^(consistency|nodes) ")
_CONSTANT = re.compile(r"\{([A-Z_]+)\}")


def names_in(text: str) -> set[str]:
    """The commands, management calls and settings that a text names."""
    found = _ANYWHERE.findall(text)
    for order in _ORDER.findall(text):
        found += _IN_AN_ORDER.findall(order) + _BESIDE_AN_ORDER.findall(text)
    return {name.replace("-", "_") for groups in found for name in groups if name}


def _piece(node: ast.expr) -> str:
    """Of an f-string. A placeholder keeps the name of its function or constant, and its texts."""
    match node:
        case ast.Constant(str(text)):
            return text
        case ast.FormattedValue(ast.Call(ast.Name(name))):
            return f"{{{name}()}}"
        case ast.FormattedValue(ast.Name(name)) if name.isupper():
            return f"{{{name}}}"
    inner = [it.value for it in ast.walk(node) if isinstance(it, ast.Constant)]
    return "{}" + " ".join(it for it in inner if isinstance(it, str) and " " in it.strip())


def texts_in(node: ast.AST, holder: str = "") -> Iterator[tuple[str, str]]:
    """Each text of several words, after the name of the function or constant that holds it."""
    match node:
        case ast.Name() | ast.Expr(ast.Constant()) | ast.keyword("help"):
            return
        case ast.Constant(str()) | ast.JoinedStr():
            text = "".join(map(_piece, getattr(node, "values", [node])))
            if " " in text.strip():
                yield holder, text
            return
        case ast.FunctionDef() | ast.AsyncFunctionDef():
            holder = holder or node.name
        case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)):
            holder = holder or name
    for child in ast.iter_child_nodes(node):
        yield from texts_in(child, holder)


def messages(sources: dict[str, str]) -> dict[str, str]:
    """The text of each message in these files, under ``file holder: names``."""
    texts = [
        (file, holder, text, names_in(text))
        for file, source in sources.items()
        for holder, text in texts_in(ast.parse(source))
    ]
    advisers = {holder for _, holder, _, names in texts if names}
    found: dict[str, str] = {}
    for file, holder, text, names in texts:
        names |= advisers & set(_CONSTANT.findall(text))
        if names:
            key = f"{file} {holder}: {' '.join(sorted(names))}"
            while key in found:
                key += " again"
            found[key] = text
    return found


def package_sources() -> dict[str, str]:
    return {str(it.relative_to(PACKAGE)): it.read_text() for it in sorted(PACKAGE.rglob("*.py"))}


if __name__ == "__main__":
    for key, text in messages(package_sources()).items():
        print(f"{key}\n    {text!r}")  # noqa: T201
