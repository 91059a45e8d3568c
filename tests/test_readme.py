"""The README and the first pages are true: the code runs, and is that of the examples."""

from __future__ import annotations

import subprocess
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

import dynamokv
from tests.documents import (
    IN_PROCESSES,
    SECONDS,
    Block,
    clean_environment,
    complaints,
    expected_output,
    python_blocks,
    run_python,
)
from tests.support.ports import free_ports
from tests.support.small_rings import small_environment

ROOT: Final = Path(__file__).resolve().parents[1]
README: Final = list(python_blocks((ROOT / "README.md").read_text("utf-8")))
BLOCKS: Final = list(python_blocks((ROOT / "docs" / "start.md").read_text("utf-8")))


def block_with(text: str) -> Block:
    (found,) = [block for block in BLOCKS if text in block.code]
    return found


@pytest.mark.parametrize("options", [[], pytest.param(["-i"], marks=pytest.mark.slow)], ids=str)
def test_the_first_program_runs_as_pasted(options: list[str], tmp_path: Path) -> None:
    """As a script and at the prompt, without a secret, an argument or a setting."""
    code = README[0].code
    run = subprocess.run(
        [sys.executable, "-q", *options],
        input=code,
        cwd=tmp_path,
        env={**clean_environment(), "TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=SECONDS,
        check=False,
    )
    assert (run.returncode, complaints(run.stderr).replace(">>>", "").strip()) == (0, "")
    assert run.stdout.splitlines() == expected_output(code)
    assert expected_output(code) == ["{'city': 'London'}"]


def test_every_other_block_has_a_test() -> None:
    """The next test runs those with host names, and ``tests/recipe`` the settings."""
    marks = [block.mark for block in README[1:]]
    assert marks == ["names: app.py", "names: client.py", "recipe: Django"]


PROGRAM: Final = """\
kv_store = DistributedKVStore(nodes=["node1:7401", "node2:7401"])
await kv_store.put("user:123", value, consistency="QUORUM")
value = await kv_store.get("user:123", consistency="QUORUM")
await kv_store.batch_put([("key1", "value1"), ("key2", "value2")])
"""


@pytest.mark.slow
def test_the_client_uses_the_ring_of_three_applications(tmp_path: Path) -> None:
    """Both programs of the README as they stand, with loopback addresses in place of the names."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    app, client = [block.code for block in README if block.mark.startswith("names: ")]
    assert textwrap.indent(PROGRAM, "    ") in client
    for number, address in enumerate(addresses, start=1):
        app, client = (code.replace(f"node{number}:7401", address) for code in (app, client))
    secret = run_python("-m", "dynamokv", "keygen", cwd=tmp_path).stdout.strip()
    with ExitStack() as stack:
        hosts = []
        for number, address in enumerate(addresses):
            (folder := tmp_path / str(number)).mkdir()
            host = subprocess.Popen(
                [sys.executable, "-c", app, address],
                cwd=folder,
                env={**small_environment(), "DYNAMOKV_SECRET": secret},
                stdout=subprocess.PIPE,
                text=True,
            )
            hosts.append(stack.enter_context(host))
            stack.callback(host.kill)
        for host, address in zip(hosts, addresses, strict=True):
            assert host.stdout.readline() == f"serving at {address}\n"
        # A client that is never closed ends quietly too, unless ResourceWarning is turned on.
        unclosed = client.replace("await kv_store.aclose()", "")
        for code, warnings in ((unclosed, ""), (client, "error")):
            run = run_python(
                "-c", code, cwd=tmp_path, DYNAMOKV_SECRET=secret, PYTHONWARNINGS=warnings
            )
            assert (run.returncode, run.stderr) == (0, "")
            assert run.stdout.splitlines() == expected_output(client)
        with dynamokv.connect(addresses[2:], secret=secret) as kv:
            found = kv.batch_get(["user:123", "key1", "key2"])
        assert dict(found) == {"user:123": {"name": "Ada"}, "key1": "value1", "key2": "value2"}


def test_the_quickstart_has_the_first_code_of_the_page() -> None:
    """Line by line and in order; the example does more, and cleans up."""
    lines = iter((ROOT / "examples" / "quickstart.py").read_text("utf-8").splitlines())
    for wanted in filter(None, BLOCKS[0].code.splitlines()):
        assert wanted in lines, f"not in quickstart.py, or not in this order: {wanted}"


@pytest.fixture
def begin(tmp_path: Path) -> Iterator[Callable[[int], subprocess.Popen[str]]]:
    """app.py in one of three terminals, on free ports."""
    code = block_with("sys.argv").code
    assert block_with("sys.argv").mark == IN_PROCESSES
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    for number, address in enumerate(addresses, start=1):
        assert f"127.0.0.1:740{number}" in code
        code = code.replace(f"127.0.0.1:740{number}", address)
    (tmp_path / "app.py").write_text(code, "utf-8")
    processes: list[subprocess.Popen[str]] = []

    def run(number: int) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [sys.executable, "app.py", addresses[number], "abc"[number]],
            cwd=tmp_path,
            env=small_environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        processes.append(process)
        return process

    yield run
    for process in processes:
        process.kill()
        process.communicate()


@pytest.fixture
def application(begin: Callable[[int], subprocess.Popen[str]]) -> list[subprocess.Popen[str]]:
    """All three."""
    return [begin(number) for number in range(3)]


@pytest.mark.slow
def test_the_application_runs_in_three_processes(
    application: list[subprocess.Popen[str]],
) -> None:
    def answer(process: subprocess.Popen[str], asked: str = "") -> str:
        assert process.stdin is not None
        assert process.stdout is not None
        if asked:
            process.stdin.write(asked + "\n")
            process.stdin.flush()
        return process.stdout.readline().strip()

    for process, name in zip(application, "abc", strict=True):
        assert answer(process).startswith(f"{name} serves at 127.0.0.1:")
    assert int(answer(application[0], "color=green")) >= 2
    assert [answer(process, "color") for process in application] == ["green"] * 3
    for process in application:
        process.communicate()
        assert process.returncode == 0


@pytest.mark.slow
def test_the_application_waits_when_it_is_started_again_alone(
    application: list[subprocess.Popen[str]], begin: Callable[[int], subprocess.Popen[str]]
) -> None:
    for process in application:
        assert process.stdout is not None
        assert process.stdout.readline()
    for process in application:
        process.communicate()
    first = begin(0)
    with pytest.raises(subprocess.TimeoutExpired):
        first.wait(2.0)
    second = begin(1)
    for process, name in ((first, "a"), (second, "b")):
        assert process.stdout is not None
        assert process.stdout.readline().startswith(f"{name} serves at ")
