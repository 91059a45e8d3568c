"""The rows about settings, deploys and upgrades."""

import multiprocessing
import os
from contextlib import ExitStack, chdir, closing
from functools import partial
from unittest import mock
from urllib.parse import quote

import dynamokv
from tests.upgrade.programs.breaks.rows import command, expect, gets, member, row

RUNS_ON_0_9 = dynamokv.__version__ == "0.9.0"


@row(gets(404))
def monitor_details(app, stepped):
    from werkzeug.test import Client

    from dynamokv.contrib.wsgi import Monitor

    monitor = Monitor(app.kv, details=True) if stepped else Monitor(app.kv)
    expect(Client(monitor).get("/metrics").status_code, 200)


@row("ConfigError", "data_dir")
def member_data_dir(app, stepped):
    storage = {"data_dir": app.folder} if stepped else {}
    with member(secret=dynamokv.new_secret(), **storage) as kv:
        kv.put("ada", 1)
        expect(kv["ada"], 1)


@row("ConfigError", "rollback_to")
def rollback_to(_, stepped):
    with member() if stepped else member(rollback_to="0.8.0") as kv:
        expect(kv.status()["healthy"], True)


@row("status 1")
def finish_upgrade_command(_, stepped):
    """A member with ``rollback_to`` stands for one that is not upgraded yet."""
    previous = "0.8.0" if RUNS_ON_0_9 else "0.9.0"
    with member(rollback_to=None if stepped else previous) as kv:
        command("finish-upgrade", kv.address)


@row(gets(True))
def finish_upgrade_result(_, stepped):
    with member(rollback_to="0.6.0" if RUNS_ON_0_9 else "0.9.0") as kv:
        if stepped:
            is_finished = kv.finish_upgrade()
        else:
            try:
                kv.finish_upgrade()
                is_finished = True
            except dynamokv.UpgradeRequired:
                is_finished = False
    expect(is_finished, False)


@row("ConfigError", "shared")
def rings_of_workers(app, stepped):
    def work(pipe):
        sharing = {"shared": True, "data_dir": app.folder} if stepped else {}
        with ExitStack() as stack:
            try:
                kv = stack.enter_context(dynamokv.join(server="gunicorn", **sharing))
                pipe.send(kv.atomic().incr("visits"))
            except dynamokv.ConfigError as error:
                pipe.send(error)
            pipe.recv()

    visits = []
    with ExitStack() as stack:
        for _ in range(2):
            here, there = multiprocessing.Pipe()
            worker = multiprocessing.get_context("fork").Process(target=work, args=[there])
            worker.start()
            stack.callback(worker.join)
            stack.callback(here.send, "stop")
            visits.append(here.recv())
            if isinstance(visits[-1], Exception):
                raise visits[-1]
    expect(visits, [1, 2] if stepped else [1, 1])


@row("ConfigError", "durability")
def shared_durability(app, stepped):
    join = partial(dynamokv.join, shared=True, data_dir=app.folder)
    with join(durability="os") as first, join(durability="os") if stepped else join() as second:
        second.put("ada", 1)
        expect(first["ada"], 1)


def found_with(**settings):
    def found(app):
        with dynamokv.join(data_dir=app.folder / "ring", **settings) as kv:
            kv.put("ada", 1)

    return found


@row("ConfigError", "remark", stored=found_with(cluster="shop # live"))
def remark_in_name(app, stepped):
    name = '"shop # live"' if stepped else "shop # live"
    with (
        mock.patch.dict(os.environ, DYNAMOKV_CLUSTER=name),
        dynamokv.join(data_dir=app.folder / "ring") as kv,
    ):
        expect(kv["ada"], 1)


@row("ConfigError", "another parameter", stored=found_with(cluster="shop?n=3"))
def parameter_in_name(app, stepped):
    name = "shop?n%3D3" if stepped else "shop?n=3"
    with dynamokv.from_url(f"dynamokv://{app.folder}/ring?cluster={name}") as kv:
        expect(kv["ada"], 1)


@row("ConfigError", "holds a ring", stored=found_with())
def literal_path(app, stepped):
    """The path ``/./tmp/ring`` is relative, but an earlier release took it for ``/tmp/ring``."""
    path = quote(str(app.folder / "ring"))
    url = f"dynamokv://{path}" if stepped else f"dynamokv:///.{path}"
    with chdir(app.folder), dynamokv.from_url(url) as kv:
        expect(kv["ada"], 1)


@row("status 2", "--buck")
def abbreviated_option(app, stepped):
    app.bucket().put("ada", "tea")
    option = "--bucket" if stepped else "--buck"
    expect(command("get", app.kv.address, "ada", option, app.name), "tea\n")


@row("Unavailable", "doubt", stored=lambda app: put_with_own_engine(app.folder))
def engine_forgot(app, stepped):
    from examples.sqlite_engine import SQLiteEngine

    with ExitStack() as stack:
        stack.enter_context(mock.patch.object(SQLiteEngine, "forgot", True))
        if stepped:
            stack.enter_context(mock.patch.object(SQLiteEngine, "damaged", False, create=True))
        kv = stack.enter_context(member(data_dir=app.folder, engine=SQLiteEngine))
        expect(kv.get("ada", timeout=2), 1)


def put_with_own_engine(folder):
    from examples.sqlite_engine import SQLiteEngine

    with member(data_dir=folder, engine=SQLiteEngine) as kv:
        kv.put("ada", 1)


def rocksdb_with_log_outside(app):
    from dynamokv.storage.rocksdb import RocksDBEngine

    return RocksDBEngine(app.folder / "db", tune=lambda it: it.set_wal_dir(f"{app.folder}/log"))


def write_to_rocksdb(app):
    with closing(rocksdb_with_log_outside(app)) as engine:
        engine.apply([(b"ada", b"1")], sync=True)


@row("ConfigError", "set_wal_dir", stored=write_to_rocksdb)
def rocksdb_log(app, stepped):
    from dynamokv.storage.rocksdb import RocksDBEngine

    if stepped:
        try:
            rocksdb_with_log_outside(app)
        except dynamokv.ConfigError:
            engine = RocksDBEngine(app.folder / "db")
    else:
        engine = rocksdb_with_log_outside(app)
    with closing(engine):
        expect(engine.get(b"ada"), b"1")
