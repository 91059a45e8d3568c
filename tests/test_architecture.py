"""The architecture page shows the folders that there are, and the files that a real put passes."""

from __future__ import annotations

import re
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

import dynamokv
from tests.support import needs
from tests.support.ports import free_addresses

PACKAGE = f"{Path(dynamokv.__file__).parent}/"
PAGE = Path(__file__).parents[1] / "docs" / "internals" / "architecture.md"
TIMERS = f"{PACKAGE}runtime/threads/timers.py"
ON_SOME_MACHINES = {"util/libc.py", "protocol/overload/round_trips.py"}
"""For a file system that syncs as it writes; for members so slow that they seem far apart."""

ON_IDLE_MACHINES = {"util/gil.py"}
"""For waking a thread, which other load may keep from falling asleep."""

PUTS_MIN, PUTS_MAX = 40, 500


class Tracer:
    """Notes the files in which any thread calls a function, unless a timer has led there."""

    def __init__(self):
        self._files = None  # between two traces

    def __call__(self, frame, event, argument):
        files = self._files
        if files is None or (file := frame.f_code.co_filename) in files:
            return
        while frame and frame.f_code.co_filename != TIMERS:
            frame = frame.f_back
        if frame is None:
            files.add(file)

    def files_of(self, call, *arguments):
        files, before = set(), sys.gettrace()
        self._files = files
        sys.settrace(self)
        try:
            call(*arguments)
        finally:
            sys.settrace(before)
            self._files = None
        return {it.removeprefix(PACKAGE) for it in files.copy() if it.startswith(PACKAGE)}


@pytest.fixture
def tracer():
    """It traces all threads that start during the test."""
    tracer, before = Tracer(), threading.gettrace()
    threading.settrace(tracer)
    yield tracer
    threading.settrace(before)


@pytest.fixture
def member(tracer, tmp_path):
    """One of three. They have few partitions only because traced members start slowly."""
    seeds = free_addresses(3)
    with ExitStack() as members:

        def join(number):
            options = {"seeds": seeds, "data_dir": tmp_path / str(number), "partitions": 8}
            return members.enter_context(dynamokv.join(seeds[number], timeout=120, **options))

        with ThreadPoolExecutor(3) as pool:
            first, *_ = pool.map(join, range(3))
        yield first


def section():
    return PAGE.read_text("utf-8").partition("### The files of a put")[2].partition("\n## ")[0]


def files_in(column):
    rows = [line.split("|") for line in section().splitlines() if line.startswith("|")]
    return [file for row in rows for file in re.findall(r"`([^`]+)`", row[column])]


def test_the_picture_shows_every_folder_of_the_package_its_api_and_its_core():
    picture = PAGE.read_text("utf-8").split("```")[1]
    patterns = "*/__init__.py", "api/*/__init__.py", "protocol/*/__init__.py"
    folders = {it.parent.name for pattern in patterns for it in Path(PACKAGE).glob(pattern)}
    assert set(re.findall(r"(\w+)/(?!O)", picture)) == folders - {"_old_paths"}


def test_the_table_names_no_file_twice():
    read, skipped = files_in(2), files_in(3)
    assert len({*read, *skipped}) == len(read) + len(skipped)


@pytest.mark.slow
@needs.linux
def test_a_put_passes_the_files_that_the_page_names(member, tracer):
    """Background work adds files to some puts, and a rare put takes the general path. So the page
    must have each file that all puts pass, and only files that most of them pass."""
    named, passed = {*files_in(2), *files_in(3)}, Counter()
    for puts in range(1, PUTS_MAX + 1):
        passed.update(tracer.files_of(member.put, f"key {puts}", b"value"))
        always = {file for file, count in passed.items() if count == puts}
        missing = always - named - ON_SOME_MACHINES
        if puts >= PUTS_MIN and not missing:
            break
    assert not missing, "each put passes these files, which the page lacks"
    seldom = {file for file in named if 2 * passed[file] <= puts} - ON_IDLE_MACHINES
    assert not seldom, "puts do not pass these files"
