"""The chat: its demo, and its page in a real browser."""

import json
import os
import shutil

import pytest

from tests import waiting
from tests.documents import ROOT, run_python
from tests.support.small_rings import PARTITIONS

pytestmark = [pytest.mark.program, pytest.mark.timeout(180)]

pytest.importorskip("uvicorn")
websockets = pytest.importorskip("websockets")

OFFLINE = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]
MARKUP = '<img src=x onerror="document.title=1"><b>bold</b> &amp;'
WAIT_MS = 30_000


@pytest.fixture
def browser():
    """The Chromium of this machine. Playwright's own is never downloaded."""
    path = shutil.which("chromium") or shutil.which("chromium-browser")
    if path is None:
        pytest.skip("chromium is not on the PATH (on Debian: apt install chromium)")
    with pytest.importorskip("playwright.sync_api").sync_playwright() as playwright:
        # Chromium cannot use its sandbox as root.
        sandbox = os.geteuid() != 0
        found = playwright.chromium.launch(
            executable_path=path, args=OFFLINE, chromium_sandbox=sandbox
        )
        yield found
        found.close()


@pytest.fixture
def instances(monkeypatch):
    from examples.chat.demo import three_instances

    monkeypatch.setenv("DYNAMOKV_PARTITIONS", PARTITIONS)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    with three_instances() as found:
        yield found


class User:
    def __init__(self, browser, instance, name):
        self.page, self.errors = browser.new_page(), []
        self.page.set_default_timeout(WAIT_MS)
        self.page.on("pageerror", lambda error: self.errors.append(error))
        self.page.goto(f"http://{instance.host}/")
        self.page.get_by_label("Name").fill(name)
        self.wait_for_connection(instance)

    def wait_for_connection(self, instance):
        self.page.get_by_text(f"Connected to {instance.host}").wait_for()

    def say(self, text):
        self.page.get_by_label("Message", exact=True).fill(text)
        self.page.get_by_role("button", name="Send").click()

    def lines(self):
        return self.page.locator(".line .text").all_text_contents()

    def wait_for(self, text):
        waiting.until(lambda: text in self.lines(), f"the line {text!r}")

    def notices(self):
        return self.page.locator(".notice").all_text_contents()


def test_the_page_shows_text_as_text_and_survives_its_instance(browser, instances):
    ada, bob = User(browser, instances[0], "<i>Ada</i>"), User(browser, instances[2], "Bob")
    ada.say(MARKUP)
    bob.wait_for(MARKUP)
    assert bob.page.locator(".name").all_text_contents() == ["<i>Ada</i>"]
    assert bob.page.locator("#log :is(img, b, i)").count() == 0
    assert ada.notices() == bob.notices() == []

    instances[0].process.kill()
    ada.page.get_by_text("Messages may have been missed here.").first.wait_for()
    assert instances[0].host not in ada.page.get_by_role("status").text_content()
    # Lines may be lost until the ring has replaced the member.
    waiting.until(lambda: bob.say("anyone?") or "anyone?" in ada.lines(), "the chat recovers")
    ada.say("I am back")
    bob.wait_for("I am back")
    assert bob.lines().count("I am back") == bob.lines().count(MARKUP) == 1
    assert ada.errors == bob.errors == []

    from examples.chat.demo import enter

    for frame in ("no JSON", b"binary", json.dumps({"name": "Eve", "text": "x" * 1001})):
        with enter(instances[1]) as socket:
            socket.send(frame)
            with pytest.raises(websockets.ConnectionClosedError, match="a name and a text"):
                socket.recv(waiting.SECONDS)


def test_the_demo_goes_on_after_a_kill(tmp_path):
    demo = str(ROOT / "examples" / "chat" / "demo.py")
    run = run_python(demo, cwd=tmp_path, DYNAMOKV_PARTITIONS=PARTITIONS, TMPDIR=str(tmp_path))
    assert run.returncode == 0, run.stdout + run.stderr
    assert "the chat goes on" in run.stdout.splitlines()[-1]
    assert "Traceback" not in run.stderr
    assert not list(tmp_path.iterdir())
