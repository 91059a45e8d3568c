"""Settings that are refused before a process starts, and each correction that their error names.

Nothing is bound here, so the addresses of a network are only text.
"""

from __future__ import annotations

import json
import pickle
from dataclasses import fields

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.config.guesses import _ADVICE
from tests.advice.following import command_in, named, refusal, said

OUT = object()
"""The setting is left out."""

SECRET = dynamokv.new_secret()
FILE, DIRECTORY, ON_NETWORK = "ring.key", "data", "192.0.2.1:7401"

CORRECTIONS = [
    ({"secret_file": SECRET}, [{"secret_file": OUT, "secret": SECRET}]),
    ({"data_dir": ""}, [{"data_dir": "."}, {"data_dir": OUT}]),
    ({"secret": FILE}, [{"secret": OUT, "secret_file": FILE}]),
    ({"serializer": json}, [{"serializer": pickle}]),
    ({"secret": SECRET, "secret_file": FILE}, [{"secret": OUT}, {"secret_file": OUT}]),
    ({"authorized_keys": FILE}, [{"secret_file": FILE}]),
    ({"consistency": 4}, [{"consistency": 3}, {"n": 4}]),
    ({"address": "auto", "seeds": [ON_NETWORK]}, [{"secret_file": FILE}, {"insecure": True}]),
    (
        {"address": ON_NETWORK},
        [{"address": "127.0.0.1"}, {"secret_file": FILE}, {"insecure": True}],
    ),
    ({"address": "0.0.0.0:7401", "secret": SECRET}, [{"advertise": ON_NETWORK}]),
    ({"engine": "lsm"}, [{"data_dir": DIRECTORY}, {"engine": "memory"}]),
    (
        {"memory_bytes_max": "1GiB", "data_dir": DIRECTORY},
        [
            {"data_dir": OUT},
            {"memory_bytes_max": OUT, "data_bytes_max": "1GiB"},
            {"memory_bytes_max": OUT, "cache_bytes": "8MiB", "memtable_bytes": "8MiB"},
        ],
    ),
    (
        {"data_bytes_max": "1GiB"},
        [{"data_dir": DIRECTORY}, {"data_bytes_max": OUT, "memory_bytes_max": "1GiB"}],
    ),
    (
        {"data_bytes_max": "1GiB", "engine": "memory", "data_dir": DIRECTORY},
        [{"engine": OUT}, {"data_bytes_max": OUT}],
    ),
]

EXAMPLES = {
    "address": "127.0.0.1:7401",
    "consistency": "ONE",
    "data_bytes_max": "1GiB",
    "data_dir": DIRECTORY,
    "durability": "os",
    "engine": "memory",
    "memory_bytes_max": "1GiB",
    "n": 5,
    "partitions": 32,
    "region": "eu",
    "request_timeout": 3,
    "secret_file": FILE,
    "seeds": ["127.0.0.1:7401"],
    "weight": 2,
    "zone": "a",
}


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def printed(capsys):
    """Run the command of a message, and return the secret that it prints."""

    def run(words):
        assert main(words) == 0
        return capsys.readouterr().out

    return run


@pytest.mark.parametrize(("wrong", "corrections"), CORRECTIONS, ids=range(len(CORRECTIONS)))
def test_each_correction_that_the_error_names_is_accepted(wrong, corrections):
    message = refusal(NodeConfig.load, **wrong)
    for changes in corrections:
        assert named(message, **changes) == changes
        NodeConfig.load(
            **{it: value for it, value in (wrong | changes).items() if value is not OUT}
        )


@pytest.mark.parametrize("guess", [it.split()[0] for it, text in _ADVICE.items() if "{" in text])
def test_the_settings_that_are_offered_for_a_guess_are_accepted(guess):
    message = refusal(NodeConfig.load, **{guess: 1})
    for name, value in named(message, **EXAMPLES).items():
        needed = {"data_dir": DIRECTORY} if name == "data_bytes_max" else {}
        assert NodeConfig.load(**{name: value}, **needed) != NodeConfig.load(**needed)


@pytest.mark.parametrize("wrong", [7, "", "hunter2", dynamokv.public_key(SECRET)], ids=range(4))
def test_what_the_named_command_prints_is_a_secret(wrong, printed):
    command = said(refusal(NodeConfig.load, secret=wrong), r"(?:dynamokv|that) (\w+)")
    assert NodeConfig.load(secret=printed([command])).has_keys


def test_an_empty_secret_file_takes_the_output_of_the_named_command(tmp_path, printed):
    (file := tmp_path / FILE).touch(0o600)
    file.write_text(printed(command_in(refusal(dynamokv.join, secret_file=file, engine="memory"))))
    with dynamokv.join(secret_file=file, engine="memory") as member:
        assert member.status()["encrypted"]


def test_a_member_starts_once_the_named_line_authorizes_it(tmp_path):
    other = dynamokv.public_key(dynamokv.new_secret())
    (file := tmp_path / "authorized").write_text(f"member {other}\n")
    settings = {"secret": SECRET, "authorized_keys": file, "engine": "memory"}
    line = said(refusal(dynamokv.join, **settings), "add the line '(.*)'")
    file.write_text(f"{file.read_text()}{line}\n")
    with dynamokv.join(**settings) as member:
        assert member.status()["ready"]


@pytest.mark.parametrize(
    ("wrong", "value"),
    [("dynamokv://me:pw@{}?", SECRET), ("dynamokv://{}?timeout=5&connect_timeout=5&", "3")],
    ids=["password", "timeouts"],
)
def test_a_url_takes_the_parameter_that_its_error_names(wrong, value):
    with dynamokv.join(secret=SECRET, engine="memory") as member:
        message = refusal(dynamokv.from_url, wrong.format(member.address).rstrip("?&"))
        name = said(message, r"(?:as \?|calls with )(\w+)")
        query = "&".join(map("=".join, {"secret": SECRET, name: value}.items()))
        with dynamokv.from_url(f"dynamokv://{member.address}?{query}") as client:
            client.put("key", "tea")


def test_a_client_connects_with_the_named_setting():
    with dynamokv.join() as member:
        cure = named(refusal(ClientConfig.load), nodes=[member.address])
        with dynamokv.connect(config=ClientConfig.load(**cure)) as client:
            client.put("key", "tea")


def test_a_bad_value_is_refused_under_the_name_of_its_own_setting():
    """These errors are made for each setting alike, so the inventory does not have them."""
    for name in (it.name for it in fields(NodeConfig)):
        settings = {"cluster": "shop", name: 1.5j}
        del settings[said(refusal(NodeConfig.load, **settings), r"^\w+")]
        NodeConfig.load(**settings)
