"""``python -m tests.prose_sample SEED``: 40 random pieces of the prose that users read.

A reviewer who does not know the code says how many of them are understood at first reading. Each
piece stands without its surroundings: a public docstring with its name, an error message, or a
sentence of a page.
"""

import ast
import inspect
import random
import re
import sys
from pathlib import Path

import dynamokv

ROOT = Path(dynamokv.__file__).parents[1]


def docstrings():
    found = {}
    for name in dynamokv.__all__:
        public = getattr(dynamokv, name)
        members = inspect.getmembers(public) if inspect.isclass(public) else []
        for label, it in [(name, public), *((f"{name}.{n}", m) for n, m in members if n[0] != "_")]:
            owner = getattr(getattr(it, "fget", it), "__module__", None) or ""
            if owner.startswith("dynamokv") and it.__doc__:
                found.setdefault(inspect.cleandoc(it.__doc__), label)
    return [f"docstring of {label}: {text}" for text, label in found.items()]


def errors():
    found = []
    for path in sorted((ROOT / "dynamokv").rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            if isinstance(node, ast.Raise) and isinstance(node.exc, ast.Call):
                texts = [
                    ast.unparse(argument)
                    for argument in node.exc.args
                    if isinstance(argument, ast.Constant | ast.JoinedStr)
                ]
                found += [f"{ast.unparse(node.exc.func)}: {text}" for text in texts if " " in text]
    # The caller of a setting's parser puts the name of the setting in front of its message.
    return [
        re.sub(r"^ValueError: (f?.)must ", r"ConfigError: \1{setting} must ", it) for it in found
    ]


def sentences():
    found = []
    for page in [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md"))]:
        text = re.sub(r"(?ms)^```.*?^```|^[#|<!][^\n]*", "", page.read_text("utf-8"))
        for paragraph in re.split(r"\n\s*\n|\n\s*(?:-|\d+\.) ", text):
            parts = re.split(r"(?<=\.) (?=[A-Z`\[*])", " ".join(paragraph.split()))
            found += [f"{page.name}: {it}" for it in parts if it.endswith(".") and len(it) > 30]
    return found


if __name__ == "__main__":
    draw = random.Random(sys.argv[1]).sample
    pieces = draw(docstrings(), 13) + draw(errors(), 13) + draw(sentences(), 14)
    print("\n\n".join(f"{number}. {piece}" for number, piece in enumerate(pieces, 1)))
