"""The Flask application that gunicorn's workers run. Each response tells what its session cost."""

from __future__ import annotations

import json
import os
import secrets
import time
from pathlib import Path
from typing import Any, Final

import flask
from flask.sessions import SecureCookieSession, SessionInterface, SessionMixin
from flask.sessions import session_json_serializer as serializer

from benchmarks.harness.calls import VALUE, VALUE_BYTES
from benchmarks.harness.servers import HOST
from benchmarks.workloads.services.apps import COMPUTE_SECONDS, Calls, Plan, compute, handle
from dynamokv.contrib.flask import Sessions

CART: Final = VALUE.hex()[:VALUE_BYTES]
LIFETIME_SECONDS: Final = 3600
READ: Final = "SELECT data FROM sessions WHERE id = %s AND expires > now()"
WRITE: Final = """INSERT INTO sessions VALUES (%s, %s, now() + %s * interval '1 second')
    ON CONFLICT (id) DO UPDATE SET data = excluded.data, expires = excluded.expires"""


class PlainSessions(SessionInterface):
    """Sessions in another store, with one read and one write for each request."""

    def __init__(self, store: Calls) -> None:
        self._store = store

    def open_session(self, app: flask.Flask, request: flask.Request) -> SessionMixin:
        id = request.cookies.get("session")
        return SecureCookieSession(serializer.loads(self._store.get(id).decode()) if id else {})

    def save_session(self, app: flask.Flask, session: Any, response: flask.Response) -> None:
        id = flask.request.cookies.get("session") or secrets.token_urlsafe()
        self._store.put(id, serializer.dumps(dict(session)).encode())
        response.set_cookie("session", id)


class Timed(SessionInterface):
    """Adds the seconds of opening and saving the session to the list in the response."""

    def __init__(self, sessions: SessionInterface) -> None:
        self._sessions = sessions

    def open_session(self, app: flask.Flask, request: flask.Request) -> SessionMixin | None:
        began = time.perf_counter()
        session = self._sessions.open_session(app, request)
        flask.g.opening = time.perf_counter() - began
        return session

    def save_session(self, app: flask.Flask, session: Any, response: flask.Response) -> None:
        began = time.perf_counter()
        self._sessions.save_session(app, session, response)
        seconds = [flask.g.opening, time.perf_counter() - began]
        response.set_data(json.dumps(response.get_json() + seconds))


def _redis(port: int) -> Calls:
    import redis

    client = redis.Redis(host=HOST, port=port)
    return Calls(client.get, lambda id, data: client.set(id, data, ex=LIFETIME_SECONDS))


def _postgres(port: int) -> Calls:
    from psycopg_pool import ConnectionPool

    address = f"host={HOST} port={port} user=postgres"
    pool = ConnectionPool(address, kwargs={"autocommit": True}, open=True)
    pool.wait()

    def get(id: str) -> Any:
        with pool.connection() as connection:
            return connection.execute(READ, (id,), binary=True).fetchone()[0]

    def put(id: str, data: bytes) -> None:
        with pool.connection() as connection:
            connection.execute(WRITE, (id, data, LIFETIME_SECONDS))

    return Calls(get, put)


def create(store: str, options_json: str, ready: str) -> flask.Flask:
    """The application of one worker, which announces itself by a file in the folder ``ready``."""
    app, plan = flask.Flask(__name__), Plan(store, json.loads(options_json))
    other = {"redis": _redis, "postgres": _postgres}.get(plan.store)
    sessions = PlainSessions(other(**plan.settings)) if other else Sessions(handle(plan), "site")
    app.session_interface = Timed(sessions)

    @app.get("/")
    def visit() -> list[int]:
        visits = flask.session.get("visits", 0) + 1
        flask.session.update(visits=visits, cart=CART)
        return [visits, compute(COMPUTE_SECONDS)]

    Path(ready, str(os.getpid())).touch()
    return app
