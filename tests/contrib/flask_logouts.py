"""``python -m tests.contrib.flask_logouts [LOGOUTS]``: logouts beside requests that change the
session, on three members under gunicorn. It prints how many were undone, and the entries lost.

In each round a user logs in, three requests write an entry each, and then one request logs out
while another writes. The requests of a step reach different members, and wait for each other after
they have read the session. Half of the logouts are ``clear()``, and half are ``logout_user()``.
"""

from __future__ import annotations

import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from tempfile import TemporaryDirectory

import flask
import flask_login
import httpx2

import dynamokv
from dynamokv.contrib.flask import Sessions
from tests import waiting
from tests.documents import ROOT
from tests.support.ports import free_addresses
from tests.support.small_rings import small_environment

START_SECONDS = 60


class User(flask_login.UserMixin):
    id = "ada"


def create_app():
    kv = dynamokv.join(shared=True)
    app = flask.Flask(__name__)
    app.secret_key = "test"
    app.session_interface = Sessions(kv, "flask-sessions")
    flask_login.LoginManager(app).user_loader(lambda _: User())
    actions = {
        "login": lambda: flask_login.login_user(User()),
        "clear": lambda: flask.session.clear(),
        "logout_user": flask_login.logout_user,
        "show": lambda: None,
    }

    @app.get("/<action>/<step>/<int:requests>")
    def view(action, step, requests):
        actions.get(action, lambda: flask.session.update({action: True}))()
        if requests > 1:
            arrived = kv.atomic("arrived")
            arrived.incr(step)
            waiting.until(lambda: arrived[step] == requests, "the other requests of the step")
        return {"entries": list(flask.session)}

    return app


@contextmanager
def hosts(workers):
    """The URLs of three gunicorn servers, each of which is a member."""
    members = free_addresses(3)
    with TemporaryDirectory() as folder, ExitStack() as stack:
        urls = []
        for number, address in enumerate(members):
            listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            urls.append(f"http://127.0.0.1:{listener.getsockname()[1]}")
            options = f"--workers={workers} --bind=fd://{listener.fileno()} --log-level=error"
            command = f"-W ignore -m gunicorn {__spec__.name}:create_app() {options}"
            environment = small_environment(
                DYNAMOKV_ADDRESS=address,
                DYNAMOKV_SEEDS=",".join(members),
                DYNAMOKV_DATA_DIR=f"{folder}/{number}",
                HOME=folder,
            )
            server = subprocess.Popen(
                [sys.executable, *command.split()],
                cwd=ROOT,
                env=environment,
                pass_fds=[listener.fileno()],
            )
            stack.enter_context(server)
            stack.callback(server.terminate)
        yield urls


def play(number, urls, http, pool):
    """One round. Returns whether its logout was undone, and the number of entries lost."""
    ids = [""]

    def get(turn, path, id):
        url = f"{urls[(number + turn) % len(urls)]}/{path}"
        answer = http.get(url, headers={"Cookie": f"session={id}"}).raise_for_status()
        ids.extend(filter(None, [answer.cookies.get("session")]))
        return set(answer.json()["entries"])

    def together(*actions):
        paths = [f"{action}/{number}-{actions[0]}/{len(actions)}" for action in actions]
        return list(pool.map(get, range(len(paths)), paths, [ids[-1]] * len(paths)))

    together("login")
    together("a", "b", "c")
    lost = len({"_user_id", "a", "b", "c"} - together("show")[0])
    logout = "clear" if number % 2 else "logout_user"
    together(logout, "d")
    # Any id that the browser was ever given counts, whichever answer arrived last.
    found = set().union(*(get(2, "show/last/1", id) for id in set(ids)))
    if logout == "logout_user":
        lost += len({"a", "b", "c", "d"} - found)
    return "_user_id" in found, lost


def run(logouts, workers=3):
    """Returns the numbers of logouts undone and of entries lost."""
    with (
        hosts(workers) as urls,
        httpx2.Client(timeout=START_SECONDS, trust_env=False) as http,
        ThreadPoolExecutor(3) as pool,
    ):
        for url in urls:
            http.get(f"{url}/show/start/1").raise_for_status()
        rounds = [play(number, urls, http, pool) for number in range(logouts)]
    return sum(undone for undone, _ in rounds), sum(lost for _, lost in rounds)


if __name__ == "__main__":
    count = int(sys.argv[1]) if sys.argv[1:] else 500
    undone, lost = run(count)
    sys.stdout.write(f"{count} logouts on three members: {undone} undone, {lost} entries lost\n")
    sys.exit(bool(undone or lost))
