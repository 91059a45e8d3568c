"""Which program runs this process. ``tests/servers`` has the real ones."""

import asyncio
import os
import sys

import pytest

import dynamokv
from dynamokv.runtime.servers import base, processes
from dynamokv.runtime.servers.detection import detect


@pytest.mark.parametrize(
    ("parent", "is_worker"),
    [
        (["/venv/bin/python3.11", "/venv/bin/gunicorn", "web:app"], True),
        (["python", "-u", "-W", "ignore", "-m", "gunicorn", "web:app"], True),
        (["gunicorn: master [web:app]"], True),
        (["python", "-m", "pytest", "test_gunicorn.py"], False),
        (["/srv/gunicorn/bin/python", "job.py"], False),
        (["sh", "-c", "python job.py; gunicorn web:app"], False),
        ([], False),
    ],
)
def test_only_the_program_of_the_parent_makes_a_worker(parent, is_worker, monkeypatch):
    """A member stayed, because an argument of its parent had the name of a server in it."""
    monkeypatch.setattr(processes, "_read", lambda _: "\0".join([*parent, ""]))
    program = detect("gunicorn")
    program.observe()
    assert (program.master is not None) == is_worker


@pytest.mark.parametrize(("started_at", "goes_on"), [(99, False), (200, False), (999, True)])
def test_only_a_new_worker_shows_that_the_application_goes_on(started_at, goes_on, monkeypatch):
    """A worker that was slow to exit kept the member in the ring."""
    monkeypatch.setattr(base, "SETTLE_SECONDS", 0)
    monkeypatch.setattr(processes, "now", iter([100, 1000]).__next__)
    monkeypatch.setattr(processes, "program", lambda _: "granian")
    monkeypatch.setattr(processes, "children_like_this", lambda _: [7])
    monkeypatch.setattr(processes, "started_at", lambda _: started_at)
    program = detect("granian")
    program.observe()
    assert asyncio.run(program.goes_on()) is goes_on


@pytest.mark.parametrize(("setting", "shown"), [(None, "daphne"), ("Command", "command")])
def test_the_status_shows_the_guess_or_the_setting(setting, shown, tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["/venv/bin/daphne"])
    with dynamokv.join(data_dir=tmp_path, durability="os", server=setting) as kv:
        assert kv.status()["server"] == shown


def test_an_unknown_server_is_refused():
    with pytest.raises(dynamokv.ConfigError, match=r"server.*gunicorn.*'nginx'"):
        dynamokv.NodeConfig(server="nginx")


@pytest.mark.parametrize("program", ["gunicorn", "own-server"])
def test_the_workers_of_a_manual_server_are_one_application(program, monkeypatch):
    """Each was its own, so a recycled one undid ``drain``."""
    monkeypatch.setattr(sys, "argv", [program])
    monkeypatch.setattr(processes, "_read", lambda _: program)
    server = detect("manual")
    server.observe()
    assert server.master == os.getppid()


@pytest.mark.parametrize(
    ("name", "master", "is_stopping", "is_guess"),
    [
        ("gunicorn", 7, True, False),
        ("gunicorn", 7, None, True),
        ("hypercorn", 7, True, True),
        ("daphne", None, None, False),
    ],
)
def test_a_worker_knows_whether_it_only_guesses_the_end(name, master, is_stopping, is_guess):
    program = detect(name)
    program.master, program.is_stopping = master, lambda: is_stopping
    assert program.may_go_on() is is_guess
