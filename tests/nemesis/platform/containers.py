"""Hosts as containers: the server is the first process of its namespaces, and all end with it.

Each host has its own address, ``/dev/shm`` and volume. Volumes are on a real disk. The name of the
seeds is in ``/etc/hosts``, in a copy of ``/etc`` that only the run sees.
"""

from __future__ import annotations

import http.client
import os
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from urllib.parse import urlencode

from tests.documents import run_python
from tests.nemesis import machines
from tests.nemesis.platform.settings import DJANGO, FILES
from tests.platform.controller import Stuck
from tests.recipe import sites
from tests.waiting import pass_time

TOOLS = ("unshare", "mount", "ip")
NETWORK = "10.77.0"
PORT = 8000
REQUEST_SECONDS = 30.0
"""After this time, gunicorn kills the worker too."""
POLL_SECONDS = 0.05


def set_up_network():
    """Once, in a process that was started by ``machines.UNSHARE``."""
    machines.in_namespaces([])
    script = f"""ip link set bridge0 address 02:00:00:00:00:01  # or it changes with its ports
        ip address add {NETWORK}.254/24 dev bridge0
        cp -a /etc /run/etc
        mount --bind /run/etc /etc
        rm -f /etc/nsswitch.conf /etc/host.conf
        echo 'hosts: files' > /etc/nsswitch.conf
        echo 'multi on' > /etc/host.conf"""
    subprocess.run(["sh", "-ec", script], check=True)


class Container:
    """One run of a host's server. ``requests``: the threads that wait for its answer."""

    def __init__(self, machine, command, folder, environment):
        self.machine, self.requests = machine, set()
        self._folder, self._environment = folder, environment
        self._killing = threading.Lock()
        script = f"""mount --bind "$0" /var/lib
            mount -t tmpfs -o size=64m shm /dev/shm
            hostname {machine.name}
            exec {command}"""
        unshare = ("unshare", "--uts", "--pid", "--mount-proc", "--kill-child")
        self._process = self._spawn(*machine.enter, *unshare, "sh", "-ec", script, machine.disk)

    def runs(self):
        with self._killing:
            return self._process.poll() is None

    def stop(self, hook):
        """Run the hook, and send SIGTERM. That waits for the requests under way, because gunicorn
        drops those that it has not accepted yet."""
        if hook and (process := self.execute(*hook)):
            process.wait()
        pass_time(POLL_SECONDS)
        while self.requests:
            pass_time(POLL_SECONDS)
        self.send(signal.SIGTERM)

    def execute(self, *command):
        """The process of a command in this container; None if that has ended."""
        if (server := self._server()) is None:
            return None
        enter = ("nsenter", f"--target={server}", "--net", "--mount", "--uts", "--pid", "--wd")
        return self._spawn(*enter, *command)

    def send(self, number):
        if server := self._server():
            with suppress(ProcessLookupError):
                os.kill(server, number)

    def kill(self):
        with self._killing:
            if self._process.poll() is None:
                os.killpg(self._process.pid, signal.SIGKILL)
                self._process.wait()
                with suppress(ChildProcessError):  # the orphaned server, after all of its workers
                    os.waitpid(-self._process.pid, 0)

    def _server(self):
        """The server's process id, once it handles signals: until then, a first process ignores
        them. None if it has ended."""
        while self.runs():
            for path in Path("/proc").glob("[0-9]*"):
                with suppress(OSError):
                    lines = (path / "status").read_text().splitlines()
                    status = dict(line.split(":", 1) for line in lines)
                    handles = int(status["SigCgt"], 16) >> (signal.SIGTERM - 1) & 1
                    if handles and int(status["PPid"]) == self._process.pid:
                        return int(path.name)
            pass_time(POLL_SECONDS)
        return None

    def _spawn(self, *command):
        with (self._folder / f"{self.machine.name}.log").open("a") as log:
            return subprocess.Popen(
                command,
                cwd=self._folder,
                env=self._environment,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )


class Containers:
    """The ``Hosts`` of one site, whose files and logs are in ``folder``.

    Attributes:
        on_overdue: gets the name of a host whose grace period has ended, and the function that
            kills it. A thread of its own calls it, because slow probes hold the platform's loop up.
    """

    now = staticmethod(time.monotonic)
    wait = staticmethod(pass_time)

    def __init__(self, manifest, folder, random, log, command=DJANGO):
        self._manifest, self._folder, self._random, self._log = manifest, folder, random, log
        self._command = command
        self._machines, self._containers = {}, {}
        self._hidden, self._streams = (), ExitStack()
        self.on_overdue = lambda name, kill: kill()
        self._cleaner = ThreadPoolExecutor(1)
        self._addresses = deque(f"{NETWORK}.{number}" for number in range(1, 254))
        (folder / "history").mkdir(parents=True)
        for name, text in FILES.items():
            (folder / name).write_text(text, "utf-8")
        secret = folder / "secret"
        secret.touch(0o600)
        secret.write_text(run_python("-m", "dynamokv", "keygen", cwd=folder).stdout, "utf-8")
        self._options = manifest.options | {"secret_file": secret}

    def start(self, name, image=None, **options):
        disk = self._folder / "disks" / name
        if image is not None:
            _copy(image, disk)
        (disk / "app").mkdir(parents=True, exist_ok=True)
        if name not in self._machines:
            self._machines[name] = machines.add(name, self._addresses.popleft(), disk)
            self._publish()
        machines.set_link(machine := self._machines[name], "up")
        url = f"dynamokv:///var/lib/app/ring?{urlencode(self._options | options)}"
        environment = sites.environment() | {"RING_URL": url}
        self._containers[name] = Container(machine, self._command, self._folder, environment)

    def terminate(self, name):
        container = self._containers[name]

        def watch():
            pass_time(self._manifest.grace_period + POLL_SECONDS)
            if container.runs():
                self.on_overdue(name, container.kill)

        _in_background(watch)
        _in_background(container.stop, self._manifest.pre_stop)

    def kill(self, name):
        """Half of the time the node has failed, and no peer is told that its connections ended."""
        if self._random.random() < 0.5:
            self._log(f"{name}: its network is gone too")
            machines.set_link(self._machines[name], "down")
        self._containers[name].kill()

    def runs(self, name):
        return self._containers[name].runs()

    def discard(self, name):
        if machine := self._machines.pop(name, None):
            self._unplug(machine)
            self._cleaner.submit(shutil.rmtree, machine.disk)

    def probe(self, name, probe):
        try:
            self.get(name, probe.path, timeout=probe.timeout)
        except OSError as error:
            with (self._folder / f"{name}.log").open("a") as log:
                log.write(f"{time.strftime('%F %T')} the probe {probe.path} fails: {error}\n")
            return False
        return True

    def recycle(self, name):
        """One worker has served its ``max_requests``, or both have, as under an even load. Under
        uvicorn it is one, because the host would be down until that replaces them."""

        def use_up(workers):
            with suppress(OSError):
                for _ in range(workers):
                    self.get(name, "/recycle")

        _in_background(use_up, self._random.choice((1, 2, 2)) if self._command == DJANGO else 1)

    def reload(self, name):
        self._containers[name].send(signal.SIGHUP)

    def take_image(self, name):
        """The store only appends to its files. So while none comes or goes, a copy is what a power
        cut would leave."""
        disk, image = self._machines[name].disk, self._folder / "images" / os.urandom(4).hex()
        while True:
            files = sorted(disk.rglob("*"))
            with suppress(subprocess.CalledProcessError):
                _copy(disk, image)
                if files == sorted(disk.rglob("*")):
                    return image

    def hide(self, names):
        self._hidden = names
        self._publish()

    def start_stranger(self, name, at):
        address = self._containers[at].machine.host
        if machine := self._machines.pop(at, None):
            self._unplug(machine)
        self._addresses.remove(address)
        self._addresses.appendleft(address)
        self.start(name, cluster="staging", seeds=address)

    def open_stream(self, name):
        """Only uvicorn has streams."""
        address = self._machines[name].host
        connection = http.client.HTTPConnection(address, PORT, timeout=REQUEST_SECONDS)
        self._streams.enter_context(closing(connection)).request("GET", "/events")
        assert self._streams.enter_context(connection.getresponse()).status == 200

    def has_member(self, name):
        try:
            socket.create_connection((self._machines[name].host, machines.PORT), 1).close()
        except OSError:
            return not self.runs(name)
        return True

    def is_whole(self, names):
        try:
            return all(self.get(name, "/whole")[0] == str(len(names)) for name in names)
        except OSError:
            return False

    def recover(self, name, lost):
        addresses = " ".join(self._machines[each].address for each in lost)
        command = f'python -m dynamokv recover "$RING_URL" {addresses} --accept-loss'
        process = self._containers[name].execute("sh", "-c", command)

        def is_done():
            if process is None or process.poll():
                raise Stuck(f"recover has failed: see {name}.log")
            return process.returncode == 0

        return is_done

    def get(self, name, path, cookie="", timeout=REQUEST_SECONDS):
        """The text and the cookie of an answer. Raises ``OSError`` for all failures."""
        container = self._containers[name]
        connection = http.client.HTTPConnection(container.machine.host, PORT, timeout=timeout)
        container.requests.add(threading.current_thread())
        try:
            with closing(connection):
                connection.request("GET", path, headers={"Cookie": cookie})
                response = connection.getresponse()
                text = response.read().decode()
        except http.client.HTTPException as error:
            raise OSError(repr(error)) from None
        finally:
            container.requests.remove(threading.current_thread())
        if response.status != 200:
            raise OSError(f"status {response.status}: {' '.join(text.split()):.400}")
        return text, response.headers.get("Set-Cookie", cookie).partition(";")[0]

    def close(self):
        self._streams.close()
        for container in self._containers.values():
            container.kill()
        for name in list(self._machines):
            self.discard(name)
        self._cleaner.shutdown()
        for folder in ("images", "disks"):
            shutil.rmtree(self._folder / folder, ignore_errors=True)

    def _unplug(self, machine):
        self._publish()
        machines.remove(machine)
        self._addresses.append(machine.host)

    def _publish(self):
        seeds = self._manifest.options["seeds"]
        listed = [each for name, each in self._machines.items() if name not in self._hidden]
        lines = [f"{machine.host} {seeds}\n" for machine in listed]
        draft = Path("/run/etc/hosts.new")
        draft.write_text("".join(["127.0.0.1 localhost\n", *lines]), "utf-8")
        draft.replace(draft.with_name("hosts"))


def _copy(disk, target):
    shutil.rmtree(target, ignore_errors=True)
    target.parent.mkdir(exist_ok=True)
    subprocess.run(["cp", "-a", "--sparse=always", disk, target], check=True, capture_output=True)


def _in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()
