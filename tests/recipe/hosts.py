"""A site on hosts that come and go, under requests: ``python -m tests.recipe.hosts SITE FOLDER``.

It runs as the first process of namespaces of its own, in which each host has its own address and
its own ``/var/lib``. Nothing is done to a host but to start, stop or destroy it.
"""

import http.client
import os
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

from tests.nemesis import machines
from tests.recipe import sites
from tests.recipe.sites import RECIPE
from tests.waiting import pass_time, until

SECONDS = 240
PORT = 8000
BROWSERS = 3


def get(host, path, cookie=""):
    """The text and the cookie of an answer. Raises ``OSError`` for all failures."""
    with closing(http.client.HTTPConnection(host.machine.host, PORT, timeout=20)) as connection:
        try:
            connection.request("GET", path, headers={"Cookie": cookie})
            response = connection.getresponse()
            text = response.read().decode()
        except http.client.HTTPException as error:
            raise OSError(repr(error)) from None
        if response.status != 200:
            raise OSError(f"status {response.status}")
        return text, response.headers.get("Set-Cookie", cookie).partition(";")[0]


class Host:
    """``is_up``: the load balancer sends it requests. ``requests``: those under way."""

    def __init__(self, machine, folder):
        self.machine, self._folder = machine, folder
        self.is_up, self.requests = False, set()
        self.recipe = "replaced hosts"

    def _shell(self, command):
        script = f"mount --bind {self.machine.disk} /var/lib\n{RECIPE[self.recipe]}exec {command}"
        return [*self.machine.enter, "sh", "-ec", script]

    def start(self):
        """Boot with an empty disk."""
        shutil.rmtree(self.machine.disk / "app", ignore_errors=True)
        (self.machine.disk / "app").mkdir()
        self.start_again()

    def start_again(self):
        server = f"python -m gunicorn --no-control-socket -w 2 -b 0.0.0.0:{PORT} app:app"
        with (self._folder / f"{self.machine.name}.log").open("a") as log:
            self._server = subprocess.Popen(
                self._shell(server), cwd=self._folder, stderr=log, start_new_session=True
            )

    def wait_until_ready(self):
        def is_ready():
            pass_time(0.2)
            with suppress(OSError):
                return get(self, "/ready")

        until(is_ready, f"{self.machine.name} passes its health check", SECONDS)
        self.is_up = True

    def stop(self):
        self.is_up = False
        until(lambda: not self.requests, "its requests have ended", SECONDS)
        self._server.terminate()
        self._server.wait(SECONDS)

    def destroy(self):
        """As at a power cut, no peer is told that the connections have ended."""
        self.is_up = False
        subprocess.run(["ip", "link", "set", f"to-{self.machine.name}", "down"], check=True)
        os.killpg(self._server.pid, signal.SIGKILL)

    def check(self):
        return subprocess.run(self._shell(RECIPE["check"]), capture_output=True, text=True)

    def wait_until_healthy(self, members):
        """Run the recipe's check until it passes."""
        said = []

        def passes():
            done = self.check()
            if (text := (done.stdout + done.stderr).strip()) not in said[-1:]:
                said.append(text)
                report(f"  {text}")
            pass_time(1 if done.returncode else 0)
            return done.returncode == 0

        until(passes, "the ring is healthy", SECONDS)
        assert f"{members} of {members} members" in said[-1], said[-1]


class Failure(NamedTuple):
    host: Host
    path: str
    began: float
    ended: float
    text: str


class Users:
    """Browsers behind a load balancer. They log in, read and write all the time."""

    def __init__(self, hosts):
        self.cookies, self.failures, self.requests, self.longest = {}, [], 0, 0.0
        self._hosts, self._ends = hosts, threading.Event()
        self._threads = [
            threading.Thread(target=self._browse, args=(number,), daemon=True)
            for number in range(BROWSERS)
        ]
        for thread in self._threads:
            thread.start()

    def _browse(self, number):
        chance, names = random.Random(number), []
        while not self._ends.wait(0.05):
            host = chance.choice(self._hosts)
            if names and chance.random() < 0.9:
                self.request(host, chance.choice(("/", "/visit")), chance.choice(names))
            elif self.request(host, f"/login/{number}-{len(names)}", f"{number}-{len(names)}"):
                names.append(f"{number}-{len(names)}")

    def request(self, host, path, name):
        host.requests.add(name)
        began = time.monotonic()
        try:
            if not host.is_up:
                return False
            self.requests += 1
            text, self.cookies[name] = get(host, path, self.cookies.get(name, ""))
            if text != name:
                raise OSError(f"{name} is taken for {text}")
            self.longest = max(self.longest, time.monotonic() - began)
        except OSError as error:
            self.failures.append(Failure(host, path, began, time.monotonic(), str(error)))
            report(f"  {host.machine.name} {path} failed: {error}")
            return False
        finally:
            host.requests.discard(name)
        return True

    def stop(self):
        self._ends.set()
        for thread in self._threads:
            thread.join()


def report(text):
    sys.stderr.write(f"{time.strftime('%X')} {text}\n")


def set_up(site, folder):
    network = machines.in_namespaces([f"host{number}" for number in range(1, 7)], "10.0.0")
    # The secret goes into a copy of /etc, which only these namespaces see.
    script = f"""ip address add 10.0.0.254/24 dev bridge0
        cp -a /etc /run/etc
        mount --bind /run/etc /etc
        {RECIPE["secret"]}"""
    environment = sites.environment()
    os.environ.clear()
    os.environ.update(environment)
    subprocess.run(["sh", "-ec", script], check=True)
    sites.write(site, folder)
    return [Host(machine, folder) for machine in network]


def start(hosts, members):
    report(f"starting {[host.machine.name for host in hosts]}")
    for host in hosts:
        host.start()
    for host in hosts:
        host.wait_until_ready()
    hosts[0].wait_until_healthy(members)


def main(site, folder):
    hosts = set_up(site, folder)
    start(hosts[2::-1], members=3)
    users = Users(hosts)
    start(hosts[3:], members=6)

    lost, others = hosts[1], [hosts[0], *hosts[2:]]
    report(f"destroying {lost.machine.name}")
    before = time.monotonic()
    lost.destroy()
    after = time.monotonic()
    until(lambda: others[0].check().returncode, "the check fails", SECONDS)
    others[0].wait_until_healthy(members=5)

    for host in others:
        report(f"stopping {host.machine.name}")
        host.stop()
        start([host], members=5)
    while len(others) > 3:
        report(f"stopping {others[0].machine.name} permanently")
        others.pop(0).stop()
        others[0].wait_until_healthy(members=len(others))

    users.stop()
    for name in list(users.cookies):
        users.request(random.choice(others), "/", name)
    report(
        f"{len(users.cookies)} logins, {users.requests} requests, {len(users.failures)} failed; "
        f"the longest took {users.longest:.1f} s"
    )
    assert len(users.cookies) > 50
    for failure in users.failures:
        was_under_way = failure.began <= after and before <= failure.ended
        assert was_under_way, failure
        assert failure.host is lost or failure.path != "/", failure


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
