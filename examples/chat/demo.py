"""Three instances with one user each: one instance is killed, and the chat goes on.

With ``--serve``, the instances run until Ctrl-C, for you to use in a browser.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from websockets.exceptions import InvalidHandshake
from websockets.sync.client import ClientConnection, connect

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parents[1]))

from examples.helpers.balancer import free_ports  # noqa: E402

TIMEOUT_SECONDS = 30.0
REPEAT_SECONDS = 1.0


@dataclass
class Instance:
    host: str
    process: subprocess.Popen[bytes]


@contextmanager
def three_instances() -> Iterator[list[Instance]]:
    """Three instances that serve, and are ended after the block."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(6)]
    hosts, seeds = addresses[:3], addresses[3:]
    with TemporaryDirectory() as folder, ExitStack() as stack:
        instances = []
        for number, host in enumerate(hosts):
            settings = {
                "CHAT_INSTANCES": ",".join(hosts),
                "DYNAMOKV_ADDRESS": seeds[number],
                "DYNAMOKV_SEEDS": ",".join(seeds),
                "DYNAMOKV_DATA_DIR": f"{folder}/{number}",
            }
            options = ["--log-level=error", f"--port={host.split(':')[1]}", f"--app-dir={HERE}"]
            command = [sys.executable, "-m", "uvicorn", "app:app", *options]
            process = stack.enter_context(subprocess.Popen(command, env=os.environ | settings))
            stack.callback(process.kill)
            instances.append(Instance(host, process))
        for instance in instances:
            with enter(instance):
                pass
        yield instances


@contextmanager
def enter(instance: Instance) -> Iterator[ClientConnection]:
    """A websocket to an instance, once that serves."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    with ExitStack() as stack:
        while True:
            try:
                socket = stack.enter_context(connect(f"ws://{instance.host}/chat", proxy=None))
                break
            except OSError, InvalidHandshake:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)
        yield socket


def say(socket: ClientConnection, name: str, text: str) -> None:
    socket.send(json.dumps({"name": name, "text": text}))


def hear(socket: ClientConnection, text: str, seconds: float = TIMEOUT_SECONDS) -> None:
    """Wait for a line. Raises ``TimeoutError`` after ``seconds`` of silence."""
    while True:
        message = json.loads(socket.recv(seconds))
        if message["type"] == "line" and message["text"] == text:
            return


def say_until_heard(name: str, text: str, sockets: list[ClientConnection]) -> None:
    """A line may be lost while the ring replaces a member, so its user repeats it."""
    for _ in range(round(TIMEOUT_SECONDS / REPEAT_SECONDS)):
        say(sockets[0], name, text)
        with suppress(TimeoutError):
            for socket in sockets:
                hear(socket, text, REPEAT_SECONDS)
            return
    raise TimeoutError("the chat has not recovered")


def play(instances: list[Instance]) -> None:
    with enter(instances[0]) as ada, enter(instances[1]) as bob, enter(instances[2]) as eve:
        say(ada, "Ada", "Hello")
        for socket in (ada, bob, eve):
            hear(socket, "Hello")
        print("Ada, Bob and Eve use three instances, and all see Ada's line")
        instances[0].process.kill()
        instances[0].process.wait()
        killed = time.monotonic()
        with enter(instances[1]) as ada_again:
            say_until_heard("Ada", "I am back", [ada_again, bob, eve])
        took = time.monotonic() - killed
        print(f"Ada's instance is killed, she reconnects, and the chat goes on after {took:.1f} s")


def serve(instances: list[Instance]) -> None:
    for instance in instances:
        print(f"http://{instance.host}  (to end it: kill -9 {instance.process.pid})", flush=True)
    with suppress(KeyboardInterrupt):
        for instance in instances:
            instance.process.wait()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--serve", action="store_true", help="run the instances until Ctrl-C")
    run = serve if parser.parse_args().serve else play
    with three_instances() as started:
        run(started)
