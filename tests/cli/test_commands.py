"""Arguments, exit codes, and one line for whatever goes wrong."""

from __future__ import annotations

import os
from dataclasses import fields
from pathlib import Path

import pytest

import dynamokv
from dynamokv.cli import commands, main, member
from tests.cli.commands import start
from tests.documents import clean_environment, run_python

WRONG_ARGUMENTS = [
    ([], "COMMAND"),
    (["nonsense"], "nonsense"),
    (["demo", "--fast"], "--fast"),
    (["member"], "ADDRESS"),
    (["member", "non:sense"], "host:port"),
    (["member", "127.0.0.1:0", "--durability", "none"], "durability"),
    (["member", "127.0.0.1:0", "--weight", "heavy"], "weight"),
    (["member", "127.0.0.1:0", "--weight", "0"], "weight"),
    (["member", "127.0.0.1:0", "--seeds", "here:"], "seeds"),
    (["member", "0.0.0.0:0"], "insecure"),
    (["member", "127.0.0.1:0", "--config", "nowhere.toml"], "nowhere.toml"),
    (["member", "127.0.0.1:0", "--replace", "lost"], "replace"),
    (["member", "--address", "non:sense"], "host:port"),
    (["member", "127.0.0.1:0", "--address", "127.0.0.1:0"], "not allowed"),
    (["member", "dynamokv:///a", "--address", "dynamokv:///b"], "not allowed"),
    (["member", "127.0.0.1:0", "--read-lease", "long"], "read_lease"),
    (["member", "127.0.0.1:0", "--data_dir=ring"], "write --data-dir"),
    (["status", "--address", "127.0.0.1:1"], "without an option"),
    (["status", "127.0.0.1:1", "--request-timeout=5"], "DYNAMOKV_REQUEST_TIMEOUT"),
    (["leave"], "ADDRESS"),
    (["remove", "127.0.0.1:1"], "MEMBER"),
    (["recover"], "ADDRESS"),
    (["plan", "127.0.0.1:1", "--joining", "many"], "joining"),
    (["status"], "ADDRESS"),
    (["status", "nonsense"], "host:port"),
]


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """A developer's own settings are not what is tested."""
    for name in set(os.environ) - set(clean_environment()):
        monkeypatch.delenv(name)


def test_keygen_prints_a_secret_and_its_public_key(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["keygen"]) == 0
    secret = capsys.readouterr().out
    file = tmp_path / "secret"
    file.touch(mode=0o600)
    file.write_text(secret)
    assert main(["keygen", "--public", str(file)]) == 0
    assert capsys.readouterr().out == dynamokv.public_key(secret) + "\n"
    file.chmod(0o644)
    assert main(["keygen", "--public", str(file)]) == 2
    assert "chmod 600" in capsys.readouterr().err


@pytest.mark.sampled
@pytest.mark.parametrize(("arguments", "named"), WRONG_ARGUMENTS)
def test_wrong_arguments_are_named_in_one_line(
    arguments: list[str], named: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(arguments) == 2
    said = capsys.readouterr()
    assert said.out == ""
    assert said.err.startswith("dynamokv")
    assert said.err.count("\n") == 1
    assert named in said.err


def test_each_setting_is_an_option_of_member(capsys: pytest.CaptureFixture[str]) -> None:
    """``member --address`` was refused."""
    assert main(["member", "--help"]) == 0
    shown = set(capsys.readouterr().out.replace(",", " ").split())
    names = {field.name for field in fields(dynamokv.NodeConfig)}
    lacking = {name for name in names if f"--{name.replace('_', '-')}" not in shown}
    assert lacking == {"secret", "serializer"}
    words = "member --address 127.0.0.1:7 --n 5 --no-wait --read-lease 1s --connect-timeout 3"
    config, timeout = member._settings(commands._parser().parse_args(words.split()))
    assert config == dynamokv.NodeConfig(address="127.0.0.1:7", n=5, wait=False, read_lease=1)
    assert timeout == 3


@pytest.mark.parametrize(
    "words",
    [
        "{url} --address 127.0.0.1:7",
        "--address 127.0.0.1:7 {url}",
        "{url}&address=127.0.0.1:8 --address 127.0.0.1:7",
        "--address {url}&address=127.0.0.1:7",
    ],
)
def test_a_member_with_a_url_takes_an_address(words: str, tmp_path: Path) -> None:
    """``member "$RING_URL" --address`` was refused although options override the URL."""
    words = words.format(url=f"dynamokv://{tmp_path}?n=5")
    config, _ = member._settings(commands._parser().parse_args(["member", *words.split()]))
    assert (config.address, config.n, config.data_dir) == ("127.0.0.1:7", 5, tmp_path)


@pytest.mark.parametrize("words", ["--vers", "status --conf f", "member --adv h:1"])
def test_an_abbreviated_option_is_refused(words: str) -> None:
    """A new option would make it ambiguous, and so break the scripts that use it."""
    assert commands.main(words.split()) == commands.EXIT_USAGE


def test_a_wrong_log_level_is_named(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DYNAMOKV_LOG_LEVEL", "loud")
    assert main(["member", "127.0.0.1:0"]) == 2
    assert "DYNAMOKV_LOG_LEVEL" in capsys.readouterr().err


def test_an_error_of_the_library_is_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["status", "127.0.0.1:1", "--timeout", "0.2"]) == 1
    said = capsys.readouterr()
    assert (said.out, said.err.count("\n")) == ("", 1)
    assert "JoinTimeout" in said.err


@pytest.mark.slow
def test_a_taken_data_directory_is_one_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path):
        assert main(["member", "127.0.0.1:0", "--data-dir", str(tmp_path)]) == 1
    said = capsys.readouterr()
    assert (said.out, said.err.count("\n")) == ("", 1)
    assert "DataDirLocked" in said.err


def test_version_and_help(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == 0
    assert capsys.readouterr().out == f"dynamokv {dynamokv.__version__}\n"
    for arguments in (["--help"], ["demo", "--help"], ["member", "--help"], ["status", "--help"]):
        assert main(arguments) == 0
        assert "usage: dynamokv" in capsys.readouterr().out


@pytest.mark.slow
def test_the_module_runs_from_anywhere(tmp_path: Path) -> None:
    run = run_python("-m", "dynamokv", "--version", cwd=tmp_path)
    assert (run.returncode, run.stderr) == (0, "")
    assert run.stdout == f"dynamokv {dynamokv.__version__}\n"


@pytest.mark.slow
def test_a_reader_that_goes_away_is_no_traceback(tmp_path: Path) -> None:
    process = start(tmp_path, "demo")
    assert process.stdout is not None
    assert process.stderr is not None
    process.stdout.readline()
    process.stdout.close()
    assert process.wait(50) == 1
    assert process.stderr.read() == ""
    process.stderr.close()
    assert not list(tmp_path.iterdir())
