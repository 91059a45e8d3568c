"""MkDocs hooks that make a site of the repository's Markdown, which is written for a git host.

Rules:
    - Each file keeps the path that it has in the repository, so the same relative links work in
      both places. The README is the home page.
    - A file outside ``docs/`` is part of the site if a page links to it. A source file is shown as
      a page of highlighted code.
    - ``docs/README.md`` is the navigation. Each heading is a section, and each row of a table is a
      page, or a named group of pages. The ``README.md`` of a folder in ``docs/`` adds its own rows.
"""

from __future__ import annotations

import gc
import posixpath
import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.plugins import event_priority
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

CONTENTS = "docs/README.md"
LINK = re.compile(r"\[([^\]]*)\]\(([^)\s#:]+)(?:#[^)\s]*)?\)")
"""A relative link: its text, and its path without the anchor."""

SEARCH_WEIGHTS = {"Python API": 0.5, "Internals": 0.1, "Changelog": 0.1}
"""By the title of a page or a section. Other pages weigh 1, so a search shows the manual first."""

NOT_SEARCHED = {f"docs/reference/api/{name}.md" for name in ("buckets", "client", "stores")}
"""These pages repeat the methods of members, and would fill the results with copies."""

type Entry = dict[str, str | list[Entry]]
"""As in MkDocs' ``nav``: a title, with the path of a page or with further entries."""


class SourceFile(File):
    """A file that is no Markdown, as a page that shows it. Navigation and search leave it out."""

    def is_documentation_page(self) -> bool:
        return True

    @property
    def content_string(self) -> str:
        path, code = self.src_uri, super().content_string.rstrip()
        settings = "---\nsearch: {exclude: true}\nhide: [navigation, toc]\n---"
        return f"{settings}\n# {path}\n\n``````{Path(path).suffix[1:]}\n{code}\n``````\n"


def links(text: str, page: str) -> list[tuple[str, str]]:
    """The text of each link in a part of a page, and its target as a path from the root."""
    folder = posixpath.dirname(page)
    return [
        (title, posixpath.normpath(posixpath.join(folder, target)))
        for title, target in LINK.findall(text)
    ]


def entries(root: Path, text: str, page: str) -> Iterator[Entry]:
    """The navigation that the tables in a part of a page stand for."""
    for name, rest in re.findall(r"^\| (.*?) \|(.*)$", text, flags=re.MULTILINE):
        if named := links(name, page):
            title, path = named[0]
            if re.fullmatch(r"docs/.+/README\.md", path):
                listed = entries(root, (root / path).read_text("utf-8"), path)
                yield {title: [{"Overview": path}, *listed]}
            else:
                yield {title: path}
        elif group := links(rest, page):
            yield {name: [{title: path} for title, path in group]}


def navigation(root: Path) -> list[Entry]:
    contents = (root / CONTENTS).read_text("utf-8")
    sections = re.findall(r"^## (.*)\n((?:(?!## ).*\n)*)", contents, flags=re.MULTILINE)
    listed: list[Entry] = [{name: list(entries(root, text, CONTENTS))} for name, text in sections]
    return [*listed, {"All pages": CONTENTS}]


def file_at(path: str, config: MkDocsConfig) -> File:
    """The file of the site for a path from the root of the repository."""
    where = (path, str(Path(config.docs_dir).parent), config.site_dir, config.use_directory_urls)
    if path.endswith((".md", ".css", ".png", ".svg")):
        return File(*where, inclusion=InclusionLevel.UNDEFINED)
    return SourceFile(*where, dest_uri=f"{path}.html", inclusion=InclusionLevel.NOT_IN_NAV)


def on_startup(**_: object) -> None:
    # The parsed source stays in memory, and frequent collections of it take a sixth of the build.
    gc.set_threshold(100_000)


def on_config(config: MkDocsConfig) -> None:
    config.nav = navigation(Path(config.docs_dir).parent)


@event_priority(100)
def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Move the files of ``docs/`` to their paths in the repository, and add what they link to."""
    root = Path(config.docs_dir).parent
    site = Files(file for file in files if file.src_dir != config.docs_dir)  # the theme
    waiting = [
        f"docs/{file.src_uri}"
        for file in files
        if file.src_dir == config.docs_dir and file.inclusion.is_included()
    ]
    while waiting:
        path = waiting.pop()
        # MkDocs reports a link to a file that is missing.
        if path in site.src_uris or path.startswith(("../", "/")) or not (root / path).is_file():
            continue
        site.append(file := file_at(path, config))
        if path.endswith(".md"):
            waiting += [target for _, target in links(file.content_string, path)]
    return site


def on_page_markdown(markdown: str, page: Page, **_: object) -> None:
    for item in (page, *page.ancestors):
        if item.title in SEARCH_WEIGHTS:
            page.meta["search"] = {"boost": SEARCH_WEIGHTS[item.title]}
    if page.file.src_uri in NOT_SEARCHED:
        page.meta["search"] = {"exclude": True}
