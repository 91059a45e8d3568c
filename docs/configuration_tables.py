"""Write the tables of ``configuration.md`` from the docstrings in ``dynamokv/config/settings.py``.

Run it after a change there: ``python docs/configuration_tables.py``. ``tests/test_docs.py`` fails
while the page says something else.
"""

from __future__ import annotations

import re
from dataclasses import fields
from enum import Enum
from pathlib import Path
from typing import Any

from dynamokv import config
from dynamokv.limits import MiB
from dynamokv.util.field_docs import field_docs

PAGE = Path(__file__).parent / "reference" / "configuration.md"
HEAD = "| setting | default | for | meaning |\n|---|---|---|---|\n"
OWNERS = {"NodeConfig": "members", "CommonConfig": "both", "ClientConfig": "clients"}
COMMON = (
    *("seeds", "nodes", "address", "data_dir", "shared", "secret_file", "cluster", "durability"),
    *("consistency", "request_timeout", "memory_bytes_max", "data_bytes_max"),
)
"""The settings that most applications need. They come first."""


def shown(default: Any) -> str:
    """A default, as it would be written in an environment variable, or TOML."""
    if default is None or default == ():
        return "none"
    if isinstance(default, Enum):
        default = default.name if isinstance(default, int) else default.value
    if isinstance(default, bool):
        return f"`{str(default).lower()}`"
    if isinstance(default, int) and default and not default % MiB:
        return f"`{default // MiB}MiB`"
    return f"`{default}`"


def rows() -> dict[str, str]:
    """The row of each setting."""
    found = {}
    for class_name, owner in OWNERS.items():
        cls = getattr(config, class_name)
        defaults = {field.name: field.default for field in fields(cls)}
        for name in cls.__annotations__:
            text = " ".join(field_docs(cls)[name].partition("\n\n")[0].split())
            cells = (f"`{name}`", shown(defaults[name]), owner, text.replace("``", "`"))
            found[name] = f"| {' | '.join(cells)} |\n"
    return found


def page(text: str) -> str:
    """The page, with the tables as they should be."""
    others = rows()
    common = [others.pop(name) for name in COMMON]
    for mark, table in (("common", common), ("others", others.values())):
        start, end = f"<!-- {mark} -->\n", "<!-- end -->"
        pattern = re.compile(re.escape(start) + ".*?" + re.escape(end), re.DOTALL)
        if len(pattern.findall(text)) != 1:
            raise ValueError(f"{PAGE.name} needs one {start.strip()} ... {end}")
        made = start + HEAD + "".join(table) + end
        text = pattern.sub(lambda _, made=made: made, text)  # type: ignore[misc]
    return text


if __name__ == "__main__":
    PAGE.write_text(page(PAGE.read_text("utf-8")), "utf-8")
