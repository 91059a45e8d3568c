"""Flask-Limiter on three hosts of three gunicorn workers, while one host is killed and returns.

``pytest -m chaos -s tests/contrib/test_limits_hosts.py`` prints how many requests passed. The
handler itself notes them, so that those count too whose answer died with the host. There are
several users, so that the killed member coordinates some of their keys.
"""

import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http.client import HTTPConnection, HTTPException

import pytest

from tests import waiting
from tests.support.ports import free_addresses
from tests.support.small_rings import small_environment

USERS = [f"user-{number}" for number in range(6)]
WORKERS = 3

APP = """
import os
from pathlib import Path

import flask
import flask_limiter

import dynamokv.contrib.limits

app = flask.Flask(__name__)
app.config.from_prefixed_env()
limiter = flask_limiter.Limiter(lambda: flask.request.view_args["user"], app=app)


@app.get("/<user>")
@limiter.limit("100/minute")
def hello(user):
    with open("passed", "a") as passed:
        passed.write(f"{user}\\n")
    return "hello"


while not limiter.storage.check():
    pass
Path(f"ready-{os.getppid()}-{os.getpid()}").touch()
"""


class Host:
    """A gunicorn whose workers share one member, with a data directory of its own."""

    def __init__(self, folder, http, address, seeds, strategy):
        self.folder, self.http = folder, http
        data = folder / f"data-{seeds.index(address)}"
        self.environment = small_environment(
            FLASK_RATELIMIT_STORAGE_URI=f"dynamokv://{data}?address={address}&seeds={','.join(seeds)}",
            FLASK_RATELIMIT_STRATEGY=strategy,
            PYTHONWARNINGS="",
        )
        self.start()

    def start(self):
        options = [f"--workers={WORKERS}", f"--bind={self.http}", "--log-level=warning"]
        command = [sys.executable, "-m", "gunicorn", *options, "--timeout=120", "app:app"]
        environment = {**self.environment, "HOME": str(self.folder)}
        self.process = subprocess.Popen(
            command, cwd=self.folder, env=environment, start_new_session=True
        )

    def is_ready(self):
        return len(list(self.folder.glob(f"ready-{self.process.pid}-*"))) == WORKERS

    def kill(self):
        if self.process.returncode is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def get(self, user):
        """The status of the answer; None if there was none."""
        connection = HTTPConnection(self.http, timeout=30)
        with suppress(OSError, HTTPException), ExitStack() as stack:
            stack.callback(connection.close)
            connection.request("GET", f"/{user}")
            return connection.getresponse().status


@pytest.mark.chaos
@pytest.mark.timeout(300)
@pytest.mark.parametrize("strategy", ["fixed-window", "moving-window", "sliding-window-counter"])
def test_100_requests_pass_while_a_host_is_killed_and_returns(tmp_path, strategy):
    (tmp_path / "app.py").write_text(APP)
    (passed := tmp_path / "passed").touch()
    addresses = free_addresses(6)
    seeds = addresses[:3]
    with ThreadPoolExecutor(3 * WORKERS) as pool, ExitStack() as stack:
        hosts = []
        for http, address in zip(addresses[3:], seeds, strict=True):
            hosts.append(Host(tmp_path, http, address, seeds, strategy))
            stack.callback(hosts[-1].kill)
        waiting.until(lambda: all(host.is_ready() for host in hosts), "all workers serve", 120)

        def send(each, among):
            users = [user for _ in range(each) for user in USERS]
            return [pool.submit(random.choice(among).get, user) for user in users]

        victim, began = hosts[0], time.monotonic()
        sent = send(45, hosts)
        waiting.until(lambda: len(passed.read_text().split()) >= 20 * len(USERS), "some pass")
        victim.kill()
        sent += send(20, hosts[1:])
        sent[-1].result()
        victim.start()
        sent += send(10, hosts[1:])
        waiting.until(victim.is_ready, "the killed host serves again", 120)
        after_return = send(10, [victim])
        sent += after_return + send(50, hosts)
        answers = Counter(request.result() for request in sent)
        seconds = time.monotonic() - began

    counts = Counter(passed.read_text().split())
    figures = [counts[user] for user in USERS]
    sys.stdout.write(f"\n{strategy}: passed {figures} in {seconds:.0f} s; {dict(answers)}\n")
    if seconds >= 60:
        pytest.skip("this machine is too busy: the requests did not fit into one window")
    assert 200 in {request.result() for request in after_return}
    assert all(95 <= figure <= 100 for figure in figures)
