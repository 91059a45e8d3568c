"""Servers start the member of their host when they boot, and commands are guests."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import flask
import flask_caching
import pytest
from celery import Celery

import dynamokv
from dynamokv.api.for_adapters.host import HostPolicy, member_of_host
from dynamokv.contrib import boot
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.flask import Sessions
from dynamokv.contrib.key_value import DynamoKVStore
from dynamokv.contrib.limits import DynamoKVStorage
from dynamokv.contrib.socketio import DynamoManager
from dynamokv.runtime.servers.base import Role
from dynamokv.runtime.servers.detection import detect
from tests.documents import clean_environment
from tests.support.handles import session_of
from tests.support.ports import free_addresses
from tests.waiting import SECONDS, until


@pytest.fixture
def program(monkeypatch):
    return lambda line: monkeypatch.setattr(sys, "argv", line.split())


@pytest.fixture
def url(tmp_path):
    return f"dynamokv://{tmp_path}/ring?partitions=8&durability=os"


@pytest.fixture
def stays():
    with dynamokv.join(partitions=8) as node:
        yield node


def attach(tmp_path):
    return dynamokv.join(shared="attach", data_dir=tmp_path / "ring", partitions=8, timeout=SECONDS)


@pytest.mark.parametrize("at_boot", [False, True])
def test_celery_names_the_line_that_a_web_host_needs(program, url, at_boot, caplog, monkeypatch):
    program("gunicorn site:app")
    monkeypatch.setattr(HostPolicy, "keep_open", lambda _: None)  # the member is slow to start
    with Celery(broker="memory://", backend=url, set_as_current=False) as app:
        if at_boot:
            assert app.backend
        app.send_task("task", queue="never read")
        app.backend.store.close()
    assert ("read app.backend" in caplog.text) is not at_boot


def test_a_command_that_starts_its_store_is_a_member(program, url, stays):
    program("flask shell")
    with closing(DynamoKVCache(f"{url}&seeds={stays.address}").store) as store:
        assert store.start().node_id in stays.start().status()["members"]


ABOUT_THE_MEMBER = {
    "address": lambda kv: kv.address == kv.status()["address"],
    "limit_rate": lambda kv: kv.limit_rate("1000/s") is None,
    "metrics": lambda kv: kv.metrics()["node_id"] == kv.node_id,
    "node_id": lambda kv: kv.node_id in kv.status()["members"],
    "ring": lambda kv: len(kv.ring()["owned"]) == 2,
    "status": lambda kv: kv.status()["node_id"] == kv.node_id,
    "leave": lambda kv: kv.leave(timeout=SECONDS) is None,
}


@pytest.mark.slow
@pytest.mark.parametrize("name", ABOUT_THE_MEMBER)
def test_a_command_that_asks_about_its_member_has_one(name, program, url, stays):
    """As a client of the seeds, it had an empty address and id, and the status of a seed."""
    program("flask shell")
    with closing(DynamoKVCache(f"{url}&seeds={stays.address}").store) as store:
        store["k"] = 1
        assert ABOUT_THE_MEMBER[name](store)


def test_a_guest_that_may_not_run_the_member_says_so(stays, tmp_path):
    config = dynamokv.NodeConfig(shared=True, data_dir=tmp_path, seeds=(stays.address,))
    with member_of_host(config, SECONDS) as kv, pytest.raises(dynamokv.JoinTimeout, match="about"):
        _ = kv.address


@pytest.mark.parametrize(
    ("line", "role"),
    [
        ("/venv/bin/gunicorn --preload site:app", Role.SERVER),
        ("/venv/lib/uvicorn/__main__.py site:app", Role.SERVER),
        ("flask --app site run", Role.SERVER),
        ("celery -A site worker", Role.SERVER),
        ("flask --app site shell", Role.COMMAND),
        ("/venv/lib/celery/__main__.py beat", Role.COMMAND),
        ("manage.py migrate", Role.COMMAND),
        ("flask --app run shell", Role.COMMAND),
        ("flask -e run --debug jobs run", Role.COMMAND),
        ("flask --debug --app=shell run", Role.SERVER),
        ("celery -qA worker beat", Role.COMMAND),
        ("celery --workdir worker -Aworker inspect worker", Role.COMMAND),
        ("celery -q -b amqp:// -A beat worker", Role.SERVER),
        ("manage.py test runserver", Role.COMMAND),
        ("dynamokv get ring member", Role.COMMAND),
        ("gunicorn --check-config site:app", Role.COMMAND),
        ("/venv/lib/waitress/__main__.py site:app", Role.SERVER),
        ("scripts/daphne.py", Role.UNKNOWN),
        ("report.py run", Role.UNKNOWN),
        ("", Role.UNKNOWN),
    ],
)
def test_the_command_line_tells_the_role(program, line, role):
    program(line)
    assert detect().role is role


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize(("command", "name"), [("run", "flask"), ("routes", "command")])
def test_a_script_with_the_commands_of_flask_is_flask(command, name, program, monkeypatch):
    """A long command of such a script joined the ring."""

    def create_app():
        with ThreadPoolExecutor(1) as pool:
            seen.extend([detect().name, pool.submit(detect).result().name])
        return flask.Flask("site")

    seen = []
    program("wiki.py")
    monkeypatch.setattr(os, "environ", os.environ.copy())
    monkeypatch.setattr(flask.cli, "run_simple", lambda *_, **__: None)
    flask.cli.FlaskGroup(create_app=create_app).main([command], standalone_mode=False)
    assert [*seen, detect().name] == [name, name, "unknown"]


def test_a_check_of_gunicorn_starts_no_member(program, url):
    """Django builds its handler there, as it does in a server."""
    program("gunicorn --check-config site:app")
    with boot.store_of(url) as kv:
        boot.serve(kv)
        assert not session_of(kv).policy._persists


def flask_cache(url):
    kind = "dynamokv.contrib.flask_caching.DynamoKVCache"
    config = {"CACHE_TYPE": kind, "CACHE_DYNAMOKV_URL": url}
    return flask_caching.Cache(flask.Flask("site"), config=config).cache.store


ADAPTERS = {
    "cachelib": lambda url: DynamoKVCache(url).store,
    "cachelib with a handle": lambda url: DynamoKVCache(dynamokv.from_url(url)).store,
    "celery": lambda url: Celery(backend=url, set_as_current=False).backend.store,
    "flask": lambda url: Sessions(dynamokv.from_url(url), "shop")._kv,
    "flask-caching": flask_cache,
    "key-value": lambda url: DynamoKVStore(url=url)._own,
    "limits": DynamoKVStorage,
    "socketio": DynamoManager,
}


@pytest.mark.parametrize("name", ADAPTERS)
@pytest.mark.slow
def test_an_adapter_starts_the_member_without_a_call(name, url, tmp_path):
    with closing(ADAPTERS[name](url)), attach(tmp_path) as shell:
        assert shell.status()["state"] == "serving"


@pytest.mark.slow
def test_a_server_boots_without_its_ring_and_says_what_it_waits_for(program, url):
    program("gunicorn")
    [seed] = free_addresses(1)

    def complaint():
        with pytest.raises(dynamokv.JoinTimeout) as caught:
            kv.get("k")
        return str(caught.value)

    with boot.store_of(url, seeds=[seed], timeout=0.05) as kv:
        until(lambda: seed in complaint(), "the error names the seed")
        with dynamokv.join(seed, partitions=8) as founder:
            until(lambda: len(founder.status()["members"]) == 2, "it joins without a call")


def test_a_server_retries_while_its_port_is_taken(program, url, tmp_path, monkeypatch):
    program("gunicorn")
    monkeypatch.setattr("dynamokv.api.plumbing.sessions.lifecycle.RETRY_SECONDS", 0.01)
    [address] = free_addresses(1)
    with ExitStack() as stack:
        with socket.create_server(("127.0.0.1", int(address.split(":")[1]))):
            kv = stack.enter_context(boot.store_of(url, address=address))
            with pytest.raises(dynamokv.DynamoKVError, match=address):
                kv.get("k")
        assert stack.enter_context(attach(tmp_path)).address == address


@pytest.mark.parametrize("line", ["flask shell", "script.py"])
@pytest.mark.asyncio
async def test_a_short_program_does_not_join(program, line, url, stays, tmp_path, monkeypatch):
    program(line)
    monkeypatch.setattr(boot, "UNKNOWN_SECONDS", 60.0)
    monkeypatch.setattr("dynamokv.api.for_adapters.host.GUEST_SECONDS", SECONDS)
    with boot.store_of(url, seeds=[stays.address]) as kv:
        await kv.asyncio.put("k", 1)
        assert kv["k"] == stays["k"] == 1
    assert len(stays.status()["members"]) == 1
    assert not (tmp_path / "ring").exists()


@pytest.mark.slow
def test_an_unknown_program_that_lasts_joins(program, url, stays, monkeypatch):
    program("server.py")
    monkeypatch.setattr(boot, "UNKNOWN_SECONDS", 0.01)
    with boot.store_of(url, seeds=[stays.address]) as kv:
        until(lambda: len(stays.status()["members"]) == 2, "it joins without a call")
        assert kv.node_id in stays.status()["members"]


def test_a_command_runs_a_member_without_seeds_only_for_a_call(program, url, tmp_path):
    program("flask shell")
    with boot.store_of(url) as kv:
        assert not (tmp_path / "ring").exists()
        assert kv.atomic().incr("n") == 1


SITE = """
import os
from dynamokv.contrib.cachelib import DynamoKVCache

cache = DynamoKVCache(os.environ["URL"])

def app(environ, start):
    start("200 OK", [])
    return [b"%d" % cache.inc("visits")]
"""


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preload"])
def test_gunicorn_runs_the_member_before_a_request_and_after_recycling(options, url, tmp_path):
    (tmp_path / "shop.py").write_text(SITE)
    with socket.create_server(("127.0.0.1", 0)) as port:
        command = [sys.executable, "-m", "gunicorn", f"--bind=fd://{port.fileno()}", *options]
        server = subprocess.Popen(
            [*command, "--max-requests=1", "--timeout=120", "--no-control-socket", "shop:app"],
            cwd=tmp_path,
            env={**clean_environment(), "URL": f"{url}&request_timeout={SECONDS}"},
            pass_fds=[port.fileno()],
            start_new_session=True,
        )
        try:
            with attach(tmp_path) as shell:
                for visits in (1, 2):
                    with closing(HTTPConnection(*port.getsockname(), timeout=SECONDS)) as browser:
                        browser.request("GET", "/")
                        assert int(browser.getresponse().read()) == visits
                    assert shell.atomic("cachelib").get("visits", timeout=SECONDS) == visits
        finally:
            os.killpg(server.pid, signal.SIGKILL)
            server.wait()
