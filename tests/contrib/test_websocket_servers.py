"""Two servers for each library, with real websockets, on a ring of three processes that fail."""

import json
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress

import pytest

from tests import waiting
from tests.documents import ROOT, clean_environment

socketio = pytest.importorskip("socketio")
httpx2 = pytest.importorskip("httpx2")
websockets = pytest.importorskip("websockets.sync.client")
pytest.importorskip("channels")

pytestmark = [pytest.mark.program, pytest.mark.timeout(180)]


@contextmanager
def server(kind, url):
    """The address of a server. Connections wait in the socket until it has started."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        fd, address = listening.fileno(), f"127.0.0.1:{listening.getsockname()[1]}"
        command = [sys.executable, "-m", "tests.contrib.websocket_apps", kind, url, str(fd)]
        environment = clean_environment() | {"PYTHONWARNINGS": "default"}
        process = subprocess.Popen(command, cwd=ROOT, env=environment, pass_fds=[fd])
    with process:
        try:
            yield address
        finally:
            process.kill()


class SocketIOUser(socketio.Client):
    def __init__(self, stack, address):
        options = {"http_no_proxy": ["127.0.0.1"]}
        super().__init__(
            reconnection=False, request_timeout=waiting.SECONDS, websocket_extra_options=options
        )
        self.heard = []
        self.on("line", self.heard.append)
        self.on("missed", lambda: self.heard.append("missed"))
        self.on("double", lambda number: 2 * number)
        self.connect(f"http://{address}", transports=["websocket"], wait_timeout=waiting.SECONDS)
        stack.callback(self.disconnect)

    def do(self, method, *arguments):
        """Call a method of this user's server."""
        return self.call("do", (method, list(arguments)), timeout=waiting.SECONDS)

    def say(self, text, to=None):
        self.do("emit", "line", text, to)

    def has(self, text):
        return text in self.heard


class ChannelsUser:
    def __init__(self, stack, address):
        url = f"ws://{address}/"
        connection = websockets.connect(url, proxy=None, open_timeout=waiting.SECONDS)
        self.address, self.socket, self.heard = address, stack.enter_context(connection), []

    def say(self, text):
        """Through a blocking view."""
        url = f"http://{self.address}/announce/{text}"
        return httpx2.get(url, timeout=waiting.SECONDS, trust_env=False).status_code

    def has(self, text):
        with suppress(TimeoutError):
            while True:
                self.heard.append(json.loads(self.socket.recv(0)))
        return text in self.heard


def hears(user, text):
    waiting.until(lambda: user.has(text), f"{text!r} arrives")


def check_socketio(ada, bob):
    """What a server does for a client of the other server."""
    ada.say("to all")
    hears(bob, "to all")
    ada.say({"binary": b"\0\xff"}, bob.get_sid())
    hears(bob, {"binary": b"\0\xff"})
    assert ada.do("call", "double", 21, bob.get_sid()) == 42
    for change, text in (("enter_room", "inside"), ("leave_room", "outside")):
        ada.do(change, bob.get_sid(), "room")
        ada.say(text, "room")
    ada.say("end")
    for user, text in ((bob, "inside"), (bob, "end"), (ada, "end")):
        hears(user, text)
    assert (len(ada.heard), len(bob.heard)) == (2, 4)
    ada.heard.clear()
    bob.heard.clear()


def check_channels(ada, bob):
    for number in range(20):
        ada.socket.send(json.dumps(number))
    hears(ada, 19)
    assert bob.say("view") == 200
    for user in (ada, bob):
        hears(user, "view")
        assert user.heard == [*range(20), "view"]


def check_recovery(pairs, text):
    """Lines may be lost while a fault is noticed, so they are repeated. Each speaker has a line
    of its own, because a user hears its own lines without the ring."""
    for number, (speaker, listener) in enumerate(pairs):

        def arrives(speaker=speaker, listener=listener, line=f"{text}-{number}"):
            speaker.say(line)
            return listener.has(line)

        waiting.until(arrives, f"{text!r} arrives")


def test_servers_reach_each_others_clients_through_kills_and_an_outage(ring):
    url = f"dynamokv://{','.join(ring.seeds)}?request_timeout=1"
    kinds = ("socketio_threads", "socketio_asyncio", "django_channels", "django_channels")
    with ExitStack() as stack:
        addresses = [stack.enter_context(server(kind, url)) for kind in kinds]
        ada, bob = (SocketIOUser(stack, address) for address in addresses[:2])
        eve, joe = (ChannelsUser(stack, address) for address in addresses[2:])
        check_socketio(ada, bob)
        check_socketio(bob, ada)
        check_channels(eve, joe)
        pairs = [(ada, bob), (bob, ada), (eve, joe), (joe, eve)]

        ring.members[0].kill()
        check_recovery(pairs, "two-of-three")

        for member in ring.members[1:]:
            member.kill()
        for user in (ada, bob, eve, joe):
            user.has("")
            user.heard.clear()
        ada.say("only here")
        hears(ada, "only here")
        assert eve.say("lost") == 500
        ring.restart_all()
        check_recovery(pairs, "again")
        for user in (ada, bob, eve, joe):
            hears(user, "missed")
        assert not bob.has("only here")

        ada.do("disconnect", bob.get_sid())
        waiting.until(lambda: not bob.connected, "the other server disconnects its client")
