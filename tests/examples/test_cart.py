"""The cart service: what it promises when instances are edited at once, and killed."""

from __future__ import annotations

import asyncio
import importlib.util
import re
import runpy
import shutil
import subprocess
import sys
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import pytest

from dynamokv.testing import Ring
from tests.documents import run_python
from tests.support.ports import free_addresses
from tests.support.small_rings import PARTITIONS, small_environment
from tests.waiting import until

pytest.importorskip("fastapi")
httpx2 = pytest.importorskip("httpx2")

CHROMIUM: Final = shutil.which("chromium") or shutil.which("google-chrome")
BROWSER: Final = (
    *(str(CHROMIUM), "--headless", "--no-sandbox", "--disable-gpu"),
    *("--dump-dom", "--virtual-time-budget=3000"),
)

FOLDER: Final = Path(__file__).resolve().parents[2] / "examples" / "cart"


@pytest.fixture(scope="module")
def service() -> Any:
    spec = importlib.util.spec_from_file_location("cart_app", FOLDER / "app.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_edits_on_both_sides_of_a_partition_merge(service: Any) -> None:
    def at(member, handler, *arguments, consistency="ONE"):
        service.app.state.carts = member.asynchronous.sets("carts", consistency=consistency)
        return asyncio.run(handler("ada", *arguments))

    with Ring(3) as ring:
        at(ring[0], service.add, "1", "tea", consistency="ALL")
        ring.partition(["n1"], ["n2", "n3"])
        at(ring[0], service.remove, "1")
        for member in (ring[0], ring[1]):
            at(member, service.add, "2", "milk")
        ring.heal()
        assert at(ring[2], service.show, consistency="ALL") == {"2": "milk"}


def test_a_line_that_is_put_again_has_the_last_item(service, monkeypatch) -> None:
    """The line kept both items, and showed the one that is last in the alphabet."""
    with Ring(1) as ring:
        service.app.state.carts = ring[0].asynchronous.sets("carts")
        clock = count(100, -10)  # It runs backwards, as it may from one instance to the next.
        monkeypatch.setattr(service, "time", SimpleNamespace(time_ns=clock.__next__))
        for item in ("tea", "coffee", "coffee", "water"):
            asyncio.run(service.add("ada", "1", item))
            assert asyncio.run(service.show("ada")) == {"1": item}
            assert len(ring[0].sets("carts").get("ada")) == 1


@pytest.mark.slow
def test_a_side_without_owners_replaces_a_line_that_it_cannot_read(service) -> None:
    def at(member, handler, *arguments):
        service.app.state.carts = member.asynchronous.sets("carts")
        return asyncio.run(handler("ada", *arguments))

    with Ring(5, consistency="SLOPPY_QUORUM") as ring:
        owners = ring.owners("ada", bucket="carts")
        others = [member for member in ring.nodes if member not in owners]
        at(owners[0], service.add, "1", "tea")
        at(owners[0], service.add, "2", "milk")
        ring.partition(owners, others)
        at(others[0], service.add, "1", "coffee")
        with pytest.raises(service.HTTPException, match="404"):
            at(others[0], service.remove, "2")
        ring.heal()
        ring.advance(10)
        assert at(owners[0], service.show) == {"1": "coffee", "2": "milk"}
        at(owners[0], service.remove, "1")
        assert at(others[0], service.show) == {"2": "milk"}


@pytest.mark.slow
def test_the_carts_of_two_regions_merge_after_a_cut(service, monkeypatch, capsys) -> None:
    monkeypatch.setitem(sys.modules, "app", service)
    runpy.run_path(str(FOLDER / "regions.py"), run_name="__main__")
    assert capsys.readouterr().out.splitlines() == [
        "connected: eu has bread, tea; us has bread, tea",
        "cut apart: eu has bread, tea, milk; us has bread, coffee",
        "connected again: eu has bread, milk, coffee; us has bread, milk, coffee",
    ]


@pytest.mark.timeout(180)
@pytest.mark.program
def test_no_item_is_lost_when_instances_are_killed_and_partitioned(tmp_path: Path) -> None:
    small = {"DYNAMOKV_PARTITIONS": PARTITIONS}
    run = run_python(str(FOLDER / "demo.py"), cwd=tmp_path, TMPDIR=str(tmp_path), **small)
    assert run.returncode == 0, run.stderr
    # On a busy machine, an instance is away for long enough that the others warn of it.
    assert re.sub(r"member \S+ is (down|slow): .*\n", "", run.stderr) == ""
    assert "all five show bread, milk, coffee, eggs in every cart" in run.stdout
    assert re.fullmatch(r"all three show all \d{2,} items", run.stdout.splitlines()[-1])
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
@pytest.mark.skipif(CHROMIUM is None, reason="there is no Chromium here")
def test_its_page_shows_the_cart(tmp_path: Path) -> None:
    web, ring = free_addresses(2)
    host, _, port = web.partition(":")
    command = [sys.executable, "-m", "uvicorn", "app:app", f"--port={port}", f"--app-dir={FOLDER}"]
    settings = {"DYNAMOKV_ADDRESS": ring, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(
        command, env=small_environment(**settings), stderr=subprocess.DEVNULL
    ) as service:
        try:
            item = {"item": "tea & <b>milk</b>"}
            until(lambda: _put(f"http://{web}/carts/ada/1", item), "the service serves")
            shown = subprocess.run(
                [*BROWSER, f"http://{host}:{port}/"],
                capture_output=True,
                text=True,
                timeout=50,
                check=True,
            ).stdout
        finally:
            service.terminate()
    assert "<li>tea &amp; &lt;b&gt;milk&lt;/b&gt; <button>remove</button></li>" in shown


def _put(url: str, item: dict[str, str]) -> bool:
    try:
        return httpx2.put(url, params=item).is_success
    except httpx2.HTTPError:
        return False


def test_the_service_is_short() -> None:
    names = ("app.py", "page.html")
    assert sum(len((FOLDER / name).read_text("utf-8").splitlines()) for name in names) < 150
