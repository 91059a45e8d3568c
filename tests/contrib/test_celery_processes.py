"""Real processes of Celery: a prefork worker, and the beats of docs/libraries/celery.md."""

import os
import runpy
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
from celery import chord, group
from celery.exceptions import ChordError
from kombu.exceptions import EncodeError

import dynamokv
from benchmarks.harness import servers
from tests import waiting
from tests.documents import ROOT, python_blocks
from tests.support.small_rings import small_environment

pytestmark = [pytest.mark.program, pytest.mark.timeout(240)]

SECONDS = 90

TASKS = """
import os
from celery import Celery

app = Celery("shop", broker={broker!r}, backend={url!r}, set_as_current=False)
app.conf.worker_enable_remote_control = False

@app.task(name="text", shared=False)
def text(length):
    return "x" * length

@app.task(name="total", shared=False)
def total(texts):
    return len("".join(texts))

@app.task(name="pid", shared=False)
def pid():
    return os.getpid()
"""

BEATS = """
import os
from celery import Celery, signals
from celery.schedules import crontab

app = Celery("shop", broker="memory://", backend={url!r})
app.conf.timezone = "Asia/Tokyo"
app.conf.beat_schedule = dict(
    often=dict(task="often", schedule=0.2),
    daily=dict(task="daily", schedule=86400),
    yearly=dict(task="yearly", schedule=crontab(0, 0, "*", 1, 1)),
)

@signals.after_task_publish.connect
def note(sender, **_):
    with open("sent", "a") as file:
        print(sender, os.getpid(), file=file)
"""


@pytest.fixture
def broker(tmp_path):
    if not shutil.which("redis-server"):
        pytest.skip("redis-server is not installed")
    with servers.redis(tmp_path) as port:
        yield f"redis://{servers.HOST}:{port}"


@pytest.fixture
def start(tmp_path):
    """Starts a command of Celery for shop.py. Its output goes to the file ``log``."""
    processes = []

    def command(*arguments):
        with (tmp_path / "log").open("a") as log:
            process = subprocess.Popen(
                [sys.executable, "-m", "celery", "-A", "shop", *arguments],
                cwd=tmp_path, env=small_environment(PYTHONWARNINGS=""),
                stdout=log, stderr=log, start_new_session=True,
            )  # fmt: skip
        processes.append(process)
        return process

    yield command
    for process in processes:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    sys.stdout.write((tmp_path / "log").read_text()[-5000:])  # shown if the test fails


@pytest.mark.parametrize("kind", ["client", "member"])
def test_a_prefork_worker_stores_results(kind, broker, start, tmp_path, request):
    secret = dynamokv.new_secret()
    if kind == "client":
        kv = dynamokv.join("127.0.0.1:0", secret=secret, engine="memory")
        request.addfinalizer(kv.close)
        shown = f"dynamokv://{kv.address},{kv.address}"
        url = ours = f"{shown}?secret={secret}"
    else:
        shown = f"dynamokv://{tmp_path}/data"
        url = f"{shown}?address=127.0.0.1:0&durability=os&secret={secret}"
        # This process only attaches, so it is served only if the idle worker has joined.
        ours = f"{url}&shared=attach&timeout={SECONDS}"
    (tmp_path / "shop.py").write_text(TASKS.format(broker=broker, url=url))
    worker = start("worker", "--pool=prefork", "--concurrency=2", "--max-tasks-per-child=4")
    app = runpy.run_path(str(tmp_path / "shop.py"))["app"]
    app.conf.result_backend = ours
    text, total, pid = (app.tasks[name] for name in ("text", "total", "pid"))

    with app, app.backend.store.start():
        pids = group([pid.s()] * 6, app=app)().get(timeout=SECONDS, interval=0.05)
        assert len(set(pids) - {worker.pid}) > 1
        assert chord([text.s(n) for n in range(6)], total.s(), app=app)().get(SECONDS) == 15
        assert chord([text.s(1), text.s(1 << 21)], total.s(), app=app)().get(SECONDS) == 1 + (
            1 << 21
        )
        with pytest.raises(EncodeError, match=r"SUCCESS result of task .* cannot be stored"):
            text.delay(33 << 20).get(SECONDS)
        failing = chord([text.s(1), text.s(33 << 20)], total.s(), app=app)()
        with pytest.raises(ChordError, match="cannot be stored"):
            failing.get(SECONDS, follow_parents=False)
    worker.terminate()
    assert worker.wait(SECONDS) == 0
    log = (tmp_path / "log").read_text()
    assert f"results:     {shown}\n" in log
    assert secret not in log


def test_one_beat_sends_and_the_next_goes_on_with_its_schedule(node, start, tmp_path):
    *_, recipe = python_blocks((ROOT / "docs" / "libraries" / "celery.md").read_text("utf-8"))
    assert "ttl=10" in recipe.code
    settings = BEATS.format(url=f"dynamokv://{node.address}")
    (tmp_path / "shop.py").write_text(recipe.code.replace("ttl=10", "ttl=2") + settings)
    (tmp_path / "sent").touch()

    def senders(task):
        lines = [line.split() for line in (tmp_path / "sent").read_text().splitlines()]
        return [int(pid) for name, pid in lines if name == task]

    def goes_on(beat):
        goal = senders("often").count(beat.pid) + 3
        waiting.until(lambda: senders("often").count(beat.pid) >= goal, "it sends", SECONDS)

    last_runs = node.atomic("beat")
    overdue = datetime.now(UTC) - timedelta(days=800)
    last_runs.put("daily", overdue)
    first = start("beat", "--scheduler", "shop:OneBeat")
    goes_on(first)
    assert (senders("daily"), senders("yearly")) == ([first.pid], [])

    # A leader that is paused loses the election, and is a candidate when it wakes.
    second = start("beat", "--scheduler", "shop:OneBeat")
    first.send_signal(signal.SIGSTOP)
    goes_on(second)
    first.send_signal(signal.SIGCONT)
    goes_on(second)

    # What becomes due without a leader is sent once by the next one.
    second.kill()
    second.wait()
    last_runs.put("yearly", overdue)
    goes_on(first)
    assert (senders("daily"), senders("yearly")) == ([first.pid], [first.pid])

    first.terminate()
    assert first.wait(SECONDS) == 0
    assert "Traceback" not in (tmp_path / "log").read_text()
