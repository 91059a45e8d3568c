"""The site that ``make docs`` has built is complete and self-contained, and its build is strict."""

from __future__ import annotations

import importlib
import inspect
import json
import os
import pkgutil
import re
import shutil
from collections.abc import Callable, Iterator
from dataclasses import fields
from functools import cache
from pathlib import Path
from typing import Final
from urllib.parse import unquote

import pytest

import dynamokv
from dynamokv import contrib
from tests.recipe.sites import RECIPE
from tests.test_docs import NAMES, anchors

pytestmark = pytest.mark.site

ROOT: Final = Path(__file__).resolve().parents[1]
SITE: Final = ROOT / "build" / "site"

INTERNAL: Final = frozenset(
    f"dynamokv.contrib.{name}"
    for name in (
        "boot",
        "broadcast",
        "celery_chords",
        "celery_waits",
        "extras",
        "feed_backlogs",
        "local_channels",
        "sharing",
        "flask_store",
        "opentelemetry_calls",
        "opentelemetry_spans",
        "prometheus.exposition",
        "prometheus.families",
        "ring_metrics",
        "web",
    )
)
"""The modules and functions of ``contrib`` that only serve its other modules."""


@cache
def pages() -> dict[Path, str]:
    found = {page: page.read_text("utf-8") for page in SITE.rglob("*.html")}
    assert found, "run: make docs"
    return found


@cache
def ids(page: Path) -> set[str]:
    return set(re.findall(r' id="([^"]+)"', pages()[page]))


@cache
def described() -> set[str]:
    """The names that have a heading in the reference."""
    return {
        name
        for page, html in pages().items()
        if page.parent.name == "api"
        for name in re.findall(r'<h\d id="([^"]+)"', html)
    }


def public_names(module_name: str) -> Iterator[str]:
    """``__all__``, or else the classes and functions that the module defines."""
    module = importlib.import_module(module_name)
    names = getattr(module, "__all__", None) or [
        name
        for name, value in inspect.getmembers(module, callable)
        if not name.startswith("_") and getattr(value, "__module__", None) == module_name
    ]
    return (f"{module_name}.{name}" for name in names)


def test_the_reference_has_every_public_name() -> None:
    adapters = {found.name for found in pkgutil.iter_modules(contrib.__path__, "dynamokv.contrib.")}
    modules = ["dynamokv", "dynamokv.backup", "dynamokv.testing", *adapters - INTERNAL]
    public = {name for module in modules for name in public_names(module)} - INTERNAL
    assert {"dynamokv.join", "dynamokv.contrib.asgi.lifespan"} <= public
    missing = sorted(public - described())
    assert not missing, f"add a line '::: NAME' in docs/reference/api/ for each of {missing}"


def test_the_reference_has_every_method_and_property_also_if_inherited() -> None:
    members = {
        f"dynamokv.{name}.{member}"
        for name in dynamokv.__all__
        if inspect.isclass(kind := getattr(dynamokv, name)) and kind.__name__ == name
        for base in kind.__mro__
        if base.__module__.startswith("dynamokv.")
        for member, value in vars(base).items()
        if not member.startswith("_") and (inspect.isfunction(value) or isinstance(value, property))
    }
    assert {"dynamokv.Node.get", "dynamokv.Client.close", "dynamokv.Bucket.put"} <= members
    assert not members - described()


@pytest.mark.parametrize("settings", [dynamokv.NodeConfig, dynamokv.ClientConfig])
def test_the_reference_has_every_setting(settings: type) -> None:
    names = {f"dynamokv.{settings.__name__}.{field.name}" for field in fields(settings)}
    assert not names - described()


def test_the_adapters_that_the_recipes_name_exist() -> None:
    named = set(re.findall(r"dynamokv\.contrib\.\w+\.\w+", "".join(RECIPE.values())))
    assert len(named) >= 3
    assert not named - described()


def test_every_page_has_the_anchors_that_it_has_in_the_repository() -> None:
    for name in NAMES:
        page = SITE / name.replace("README.md", "index.md").replace(".md", ".html")
        assert anchors(ROOT / name) <= ids(page), name


def test_every_link_within_the_site_leads_somewhere() -> None:
    links = {
        (page.parent, target if target[0] != "#" else page.name + target)
        for page, html in pages().items()
        if page.name != "404.html"  # its links are absolute, because it is shown at any path
        for target in re.findall(r' (?:href|src)="([^":]+)"', html)
    }
    assert (SITE, "examples/cart/index.html") in links
    for folder, target in links:
        path, _, anchor = unquote(target).partition("#")
        found = Path(os.path.normpath(folder / path))
        assert found.exists(), f"{folder}: {target}"
        assert not anchor or anchor in ids(found), f"{folder}: {target}"


def test_nothing_is_loaded_from_another_host() -> None:
    tag = re.compile(r'<(?!a )\w+ [^<>]*\b(?:href|src)="(?:\w+:)?//[^"]*')
    style = re.compile(r"""(?:url\(|@import )["']?(?:\w+:)?//[^)]*""")
    assert not [found for html in pages().values() for found in tag.findall(html)]
    assert not [found for css in SITE.rglob("*.css") for found in style.findall(css.read_text())]


def test_the_search_knows_the_manual_and_the_reference() -> None:
    index = json.loads((SITE / "search" / "search_index.json").read_text("utf-8"))
    assert {entry["location"] for entry in index["docs"]} >= {
        "docs/guides/locks.html#fencing-tokens",
        "docs/reference/api/atomic.html#dynamokv.AtomicBucket.incr",
    }


@pytest.mark.parametrize(
    ("word", "location"),
    [
        ("FilterExpression", "docs/from-dynamo.html#from-dynamodb"),
        ("BatchWriteItem", "docs/from-dynamo.html#from-dynamodb"),
        ("backfill", "docs/guides/indexes.html#adding-an-index-to-a-live-bucket"),
        ("install", "docs/installation.html"),
    ],
)
def test_the_search_knows_the_words_of_newcomers(word: str, location: str) -> None:
    index = json.loads((SITE / "search" / "search_index.json").read_text("utf-8"))
    assert location in {entry["location"] for entry in index["docs"] if word in entry["text"]}


def test_no_row_of_a_table_is_shown_as_text() -> None:
    """The strict build accepts such rows. This also covers the tables of docstrings."""
    for page, html in pages().items():
        text = re.sub(r"<pre\b.*?</pre>", "", html, flags=re.DOTALL)
        assert not re.findall(r"(?m)(?:^|<p>) *\|.*\|", text), page


@pytest.fixture
def build(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[dict[str, str]], Path]:
    """Builds a small repository with these further files, and with the settings of the real one."""
    from mkdocs.commands.build import build
    from mkdocs.config import load_config

    monkeypatch.chdir(tmp_path)
    shutil.copytree(ROOT / "docs" / "templates", "docs/templates")
    for name in ("mkdocs.yml", "docs/hooks.py"):
        shutil.copy(ROOT / name, name)

    def run(files: dict[str, str]) -> Path:
        contents = "## Guides\n\n| page | for |\n|---|---|\n| [Guide](guide.md) | all |\n"
        for name, text in {"docs/README.md": contents, **files}.items():
            Path(name).write_text(text, "utf-8")
        build(load_config(plugins=[]))
        return tmp_path / "build" / "site"

    return run


def test_a_linked_source_file_becomes_a_page(build: Callable[[dict[str, str]], Path]) -> None:
    site = build({"docs/guide.md": "[the page](../page.html)", "page.html": "<blink>"})
    assert 'href="../page.html.html"' in (site / "docs" / "guide.html").read_text("utf-8")
    shown = (site / "page.html.html").read_text("utf-8")
    assert "blink" in shown
    assert "<blink>" not in shown


def test_a_broken_link_a_broken_anchor_and_an_unlisted_page_fail_the_build(
    build: Callable[[dict[str, str]], Path], caplog: pytest.LogCaptureFixture
) -> None:
    from mkdocs.exceptions import Abort

    guide = "[one](../gone.py) [two](README.md#gone) [three](unlisted.md)"
    with pytest.raises(Abort, match="3 warnings"):
        build({"docs/guide.md": guide, "docs/unlisted.md": ""})
    assert "'gone.py' is not found" in caplog.text
    assert "does not contain an anchor '#gone'" in caplog.text
    assert "- docs/unlisted.md" in caplog.text
