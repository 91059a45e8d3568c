"""Which program runs this process. ``tests/servers`` has the real ones."""

import asyncio
import os
import sys
from types import ModuleType, SimpleNamespace

import pytest

import dynamokv
from dynamokv.runtime.servers import base, gunicorn, processes
from dynamokv.runtime.servers.detection import detect


@pytest.mark.parametrize(
    ("parent", "is_worker"),
    [
        ("python /venv/bin/celery worker", True),
        ("python -m pytest test_celery.py", False),
        ("python /srv/celery/bin/supervisord", False),
        ("/bin/start-celery", False),
        ("", False),
    ],
)
def test_no_name_makes_the_parent_a_master(parent, is_worker, monkeypatch):
    """A member stayed, because its parent had the name of a server in its command line."""
    own = {"self/cmdline": "python /venv/bin/celery worker"}
    monkeypatch.setattr(processes, "_read", lambda name: own.get(name, parent).replace(" ", "\0"))
    program = detect("celery")
    program.observe()
    assert (program.master is not None) == is_worker


@pytest.mark.parametrize("name", ["uwsgi", "mod_wsgi"])
def test_a_module_with_the_name_of_a_server_is_no_server(name, monkeypatch):
    """With ``mod_wsgi.server`` in ``INSTALLED_APPS``, every command joined the ring."""
    monkeypatch.setattr(sys, "argv", ["manage.py", "migrate"])
    monkeypatch.setitem(sys.modules, name, module := ModuleType(name))
    assert detect().name == "command"
    vars(module).update(has_threads=1, process_group="")
    assert detect().name == name


@pytest.mark.parametrize("pool", ["billiard.pool", "celery.concurrency.asynpool"])
def test_a_child_of_celery_is_a_worker_under_any_script(pool, monkeypatch):
    pytest.importorskip("celery.worker")
    process = SimpleNamespace(_target=object.__new__(pytest.importorskip(pool).Worker))
    monkeypatch.setattr(base, "spawned_process", lambda: process)
    program = detect()
    program.observe()
    assert (program.name, program.master) == ("celery", os.getppid())


@pytest.mark.parametrize("is_frozen", [False, True])
def test_a_worker_of_gunicorn_is_found_without_its_signal_handlers(is_frozen, monkeypatch):
    kind = pytest.importorskip("gunicorn.workers.base").Worker
    sibling, own = object.__new__(kind), object.__new__(kind)
    sibling.pid, own.pid = os.getpid() + 1, os.getpid()
    objects = [kind, object.__new__(kind), sibling, own.handle_exit if is_frozen else own]
    monkeypatch.setattr(gunicorn, "gc", SimpleNamespace(get_objects=lambda: objects))
    gunicorn._searched.pop()
    try:
        assert gunicorn.worker() is own
    finally:
        gunicorn._searched.pop()


@pytest.mark.parametrize(("started_at", "goes_on"), [(99, False), (200, False), (999, True)])
def test_only_a_new_worker_shows_that_the_application_goes_on(started_at, goes_on, monkeypatch):
    """A worker that was slow to exit kept the member in the ring."""
    monkeypatch.setattr(base, "SETTLE_SECONDS", 0)
    monkeypatch.setattr(processes, "now", iter([100, 1000]).__next__)
    monkeypatch.setattr(base, "spawned_by", lambda: "granian")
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
