"""A new Django project is deployed to three hosts, restarted and tested, and no request fails."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event, Lock
from typing import Any

import httpx2

import dynamokv

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1]))

from examples.helpers.balancer import free_ports  # noqa: E402

WORKERS = 3
PASSWORD = "only for this demo"
PATIENCE_SECONDS = 120.0


def make_project(folder: Path, seeds: list[str]) -> None:
    """``startproject``, with the settings of the page, for addresses and paths of this machine."""
    subprocess.run([sys.executable, "-m", "django", "startproject", "mysite", folder], check=True)
    (folder / "ring.secret").touch(mode=0o600)
    (folder / "ring.secret").write_text(dynamokv.new_secret())
    page = (HERE.parents[1] / "docs" / "libraries" / "django.md").read_text("utf-8")
    settings = page.split("```python\n")[1].split("```")[0]
    for printed, ours in {
        "INSTALLED_APPS = [": 'INSTALLED_APPS += ["visits",',
        '/var/lib/mysite/ring"': '" + os.environ["HOST_FOLDER"] +',
        "/etc/ring.secret": str(folder / "ring.secret"),
        **{f"10.0.0.{number}": seed for number, seed in enumerate(seeds, start=1)},
    }.items():
        assert printed in settings, f"the page no longer has {printed}"
        settings = settings.replace(printed, ours)
    with (folder / "mysite" / "settings.py").open("a") as file:
        file.write(f"import os\n{settings}")
        # Only the first migrate may ignore errors: no ring runs yet, and nothing is cached.
        file.write('if "FIRST_MIGRATE" in os.environ:\n')
        file.write('    CACHES["default"]["OPTIONS"] = {"IGNORE_EXCEPTIONS": True}\n')
    with (folder / "mysite" / "urls.py").open("a") as file:
        file.write("import visits.urls\nurlpatterns += visits.urls.urlpatterns\n")


class Host:
    """A data directory, an address in the ring, and gunicorn."""

    def __init__(self, folder: Path, address: str, port: int, *options: str) -> None:
        self.folder, self.address, self.url = folder, address, f"http://127.0.0.1:{port}"
        self.options = [f"--workers={WORKERS}", f"--bind=127.0.0.1:{port}", *options]
        self.server: subprocess.Popen[str] | None = None

    def python(self, *arguments: str, env: dict[str, str], **pipes: Any) -> subprocess.Popen[str]:
        """Start a process on this host."""
        env = os.environ | env | {"DYNAMOKV_ADDRESS": self.address, "PYTHONPATH": str(HERE)}
        env["HOST_FOLDER"] = str(self.folder / self.address.replace(":", "-"))
        command = [sys.executable, *arguments]
        return subprocess.Popen(command, cwd=self.folder, env=env, text=True, **pipes)

    def manage(self, *arguments: str, **env: str) -> str:
        """Run a management command, and return its output."""
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        command = self.python("manage.py", *arguments, env=env, **pipes)
        output = command.communicate(timeout=PATIENCE_SECONDS)[0]
        assert command.returncode == 0, output
        return output

    def start(self, **env: str) -> None:
        """Start gunicorn, and wait for its health check."""
        gunicorn = ["-m", "gunicorn", "mysite.wsgi", "--log-level=critical", *self.options]
        with (self.folder / "servers.log").open("a") as log:
            self.server = self.python(*gunicorn, env=env, stderr=log)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while self.server.poll() is None and time.monotonic() < deadline:
            with suppress(httpx2.HTTPError):
                httpx2.get(f"{self.url}/ready", timeout=30).raise_for_status()
                return
            time.sleep(0.1)
        raise RuntimeError(f"{self.url} did not get ready")

    def stop(self) -> None:
        """Stop gunicorn, which first answers the requests that it has."""
        if self.server is not None:
            self.server.terminate()
            self.server.wait()

    def runs_member(self) -> bool:
        """Whether any process listens at its address in the ring."""
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", int(self.address.split(":")[1]))) == 0


class User:
    """A browser behind a load balancer that takes the hosts in turn, and repeats no request."""

    def __init__(self, first: Host) -> None:
        self.hosts, self.visits, self.leaves = [first], 0, Event()
        self._browser, self._request = httpx2.Client(timeout=30), Lock()
        login = f"{first.url}/admin/login/"
        token = re.findall(r'csrfmiddlewaretoken" value="(\w+)', self._browser.get(login).text)[0]
        form = {"username": "ada", "password": PASSWORD, "csrfmiddlewaretoken": token}
        assert self._browser.post(login, data=form).status_code == 302

    def browse(self) -> None:
        """Ask for pages until ``leaves`` is set."""
        while not self.leaves.wait(0.05):
            self.visit()

    def visit(self) -> None:
        """Ask for one page."""
        with self._request:
            self.visits += 1
            page = self._browser.get(self.hosts[self.visits % len(self.hosts)].url)
            shown = page.raise_for_status().json()
            assert shown == {"name": "ada", "visits": self.visits}, f"{shown} at {self.visits}"

    def avoid(self, host: Host) -> None:
        """Take a host out of the load balancer."""
        with self._request:
            self.hosts.remove(host)


def restart_with_a_shell(hosts: list[Host], user: User) -> None:
    """Restart one host after the other. The shell neither takes the member over nor loses it."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    session = "from django.core.cache import cache\nwhile input(): print(cache.get('visits:ada'))"
    with hosts[0].python(
        "-u", "manage.py", "shell", "-v0", "-c", session, env={}, **pipes
    ) as shell:
        assert shell.stdin is not None
        assert shell.stdout is not None
        for host in [*hosts, None]:
            print("again", file=shell.stdin, flush=True)
            assert int(shell.stdout.readline()) > 0
            if host is not None:
                user.avoid(host)
                host.stop()
                user.visit()
                assert not host.runs_member()
                host.start()
                user.hosts.append(host)
        print(file=shell.stdin, flush=True)


def run(folder: Path, ending: ExitStack) -> None:
    """The steps of the README."""
    ports = free_ports(6)
    seeds = sorted(f"127.0.0.1:{port}" for port in ports[:3])
    make_project(folder, seeds)
    options: list[list[str]] = [[], [], ["--preload"]]
    hosts = [Host(folder, seeds[it], ports[3 + it], *options[it]) for it in range(3)]
    for host in hosts:
        ending.callback(host.stop)

    assert "the cache ignores JoinTimeout" in hosts[0].manage("migrate", FIRST_MIGRATE="1")
    user_options = ["--noinput", "--username=ada", "--email=ada@example.com"]
    hosts[0].manage("createsuperuser", *user_options, DJANGO_SUPERUSER_PASSWORD=PASSWORD)
    print("migrate has run, with no host up")

    hosts[0].start(DYNAMOKV_EXPECT_MEMBERS="1")
    user = User(hosts[0])
    user.visit()
    browsing = ending.enter_context(ThreadPoolExecutor()).submit(user.browse)
    ending.callback(user.leaves.set)
    for host in hosts[1:]:
        host.start()
        user.hosts.append(host)
    print(f"a user logged in at the first host, and two more joined, with {WORKERS} workers each")

    restart_with_a_shell(hosts, user)
    print("each host was restarted, with a shell open")

    with dynamokv.connect(seeds, secret_file=folder / "ring.secret") as ring:
        before = set(ring.atomic("django"))
        assert "Ran 1 test" in hosts[0].manage("test", "visits")
        assert set(ring.atomic("django")) == before
        assert len(ring.status()["members"]) == len(hosts)
    print(f"manage.py test has passed, and the ring has the same {len(before)} keys as before")

    user.leaves.set()
    browsing.result()
    user.visit()
    print(f"the user saw {user.visits} pages, none failed, and the login survived")


def main() -> None:
    """Run it, and show the log of the servers if it fails."""
    with TemporaryDirectory() as folder, ExitStack() as ending:
        log = Path(folder, "servers.log")
        log.touch()
        try:
            run(Path(folder), ending)
        except Exception:
            print(log.read_text(), file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
