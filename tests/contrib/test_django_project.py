"""Processes of a Django project: which of them runs the member, and sessions in an outage.
``examples/django_site`` deploys a whole project to three hosts."""

import socket
import subprocess
import sys
from textwrap import dedent

import pytest

import dynamokv
from tests import waiting
from tests.documents import clean_environment, run_python
from tests.support.ports import free_addresses

pytestmark = pytest.mark.slow

SETTINGS = """
SECRET_KEY, USE_TZ, ROOT_URLCONF, ALLOWED_HOSTS = "of no use", True, "urls", ["*"]
INSTALLED_APPS = ["django.contrib.sessions", "dynamokv.contrib.django"]
MIDDLEWARE = ["django.contrib.sessions.middleware.SessionMiddleware"]
DATABASES = {{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}}}}
CACHES = {{"default": {{"BACKEND": "dynamokv.contrib.django.DynamoCache", "OPTIONS": {options}}}}}
"""

URLS = """
from django.http import HttpResponse
from django.urls import path

def page(request, action):
    if action == "login":
        request.session.cycle_key()
        request.session["user"] = "ada"
    if action == "logout":
        request.session.flush()
    return HttpResponse(request.session.get("user", "anonymous"))

urlpatterns = [path("<action>", page)]
"""

SETUP = "import django; django.setup(); from django.core.cache import cache\n"


class Project:
    """A project in a folder, whose member has a fixed address."""

    def __init__(self, folder):
        self.folder, self.address = folder, free_addresses(1)[0]
        self.member = {"data_dir": str(folder / "ring"), "address": self.address, "partitions": 8}
        (folder / "urls.py").write_text(URLS)
        self.configure()

    def configure(self, **options):
        self.write_settings({"shared": True, **self.member, **options})

    def write_settings(self, options):
        (self.folder / "settings.py").write_text(SETTINGS.format(options=options))

    def run(self, *arguments):
        """The output of a process that succeeds."""
        ended = run_python(*arguments, cwd=self.folder, DJANGO_SETTINGS_MODULE="settings")
        assert ended.returncode == 0, ended.stdout + ended.stderr
        return ended.stdout + ended.stderr

    def start(self, *arguments):
        """A process that ends with its input."""
        environment = {**clean_environment(), "DJANGO_SETTINGS_MODULE": "settings"}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        command = [sys.executable, "-u", *arguments]
        return subprocess.Popen(command, cwd=self.folder, env=environment, **pipes)

    def has_member(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", int(self.address.split(":")[1]))) == 0


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def server(kind):
    """A program that loads the application, and then waits."""
    load = f"from django.core.{kind} import get_{kind}_application as load; load()"
    return f"{load}; print('booted'); import sys; sys.stdin.read()"


@pytest.mark.parametrize("kind", ["wsgi", "asgi"])
def test_a_server_boots_alone_and_its_member_runs_without_any_request(project, kind):
    seeds = [project.address, free_addresses(1)[0]]
    project.configure(seeds=seeds)
    with project.start("-c", server(kind)) as process:
        assert process.stdout.readline() == "booted\n"
        if kind == "wsgi":  # The other one has to end while its member waits for the ring.
            dynamokv.join(seeds[1], seeds=seeds, partitions=8).close()
        waiting.until(project.has_member, "the member listens")
    assert process.returncode == 0


def test_a_server_of_channels_starts_the_member_without_a_handler_of_django(project):
    code = f"import sys; sys.argv = ['daphne']; {SETUP}sys.stdin.read()"
    with project.start("-c", code):
        waiting.until(project.has_member, "the member listens")


def test_a_server_imports_the_path_of_a_lent_handle_at_its_start(project):
    url = f"dynamokv://{project.folder}/ring?address={project.address}&partitions=8"
    (project.folder / "own.py").write_text(f"import dynamokv; kv = dynamokv.from_url({url!r})")
    project.write_settings({"store": "own.kv"})
    with project.start("-c", server("wsgi")):
        waiting.until(project.has_member, "the member listens")


def test_a_server_that_is_not_recognised_starts_the_member_at_its_first_request(project):
    code = """
        from django.core.wsgi import get_wsgi_application
        from django.test import RequestFactory

        print("booted", application := get_wsgi_application())
        input()
        application(RequestFactory().get("/no/page").environ, print)
        input()
    """
    with project.start("-c", SETUP + dedent(code)) as process:
        assert process.stdout.readline().startswith("booted")
        assert not project.has_member()
        print(file=process.stdin, flush=True)
        waiting.until(project.has_member, "the member listens")
        process.communicate("\n")


@pytest.mark.parametrize("module", ["", "import django; django.setup()"])
def test_a_server_boots_although_the_path_of_its_handle_cannot_be_imported_yet(project, module):
    (project.folder / "own.py").write_text(module)
    project.write_settings({"store": "own.kv"})
    with project.start("-c", server("wsgi")) as process:
        assert process.stdout.readline() == "booted\n"


def test_a_shell_attaches_and_does_not_take_the_member_over(project):
    code = "from django.core.cache import cache; print(cache.add('a', 1)); input()"
    command = ["-m", "django", "shell", "-v0", "-c", code]
    with dynamokv.join(shared=True, **project.member) as first, project.start(*command) as shell:
        assert shell.stdout.readline() == "True\n"
        first.close()
        waiting.pass_time(0.5)  # A process that may take over does so at once.
        assert not project.has_member()
        shell.communicate("\n")


def test_without_seeds_a_command_needs_no_server(project):
    code = "from django.core.cache import cache; cache.add('n', 0); print(cache.incr('n'))"
    command = ["-m", "django", "shell", "-v0", "-c", code]
    assert [project.run(*command) for _ in range(2)] == ["1\n", "2\n"]


def test_a_missing_entry_is_named_by_the_check_and_by_the_first_error(project):
    project.configure(timeout=0.2, seeds=free_addresses(1))
    settings = project.folder / "settings.py"
    settings.write_text(settings.read_text().replace(', "dynamokv.contrib.django"]', "]"))
    code = """
        from django.core.management import call_command
        call_command("check")
        try:
            cache.get("a")
        except TimeoutError as error:
            print("raised:", error)
    """
    lines = project.run("-c", SETUP + dedent(code)).splitlines()
    named = [line for line in lines if "add 'dynamokv.contrib.django' to INSTALLED_APPS" in line]
    assert [line.startswith("raised:") for line in named] == [True, False]


def test_a_script_is_a_client_of_the_seeds_if_its_host_runs_no_member(project, node):
    project.configure(seeds=[node.address])
    code = "cache.set('script', 1); print(type(cache.store).__name__, cache.store.config.nodes[0])"
    assert project.run("-c", SETUP + code).split() == ["Client", node.address]
    assert node.atomic("django")[":1:script"] == 1
    assert len(node.status()["members"]) == 1


def test_a_script_turns_to_the_seeds_while_the_member_of_its_host_is_stopped(project, node):
    project.configure(seeds=[node.address], request_timeout=1)
    code = """
        from contextlib import suppress
        from dynamokv import Unavailable

        print(cache.add("attached", 1))
        input()
        with suppress(Unavailable):  # The script may not have noticed yet that the member is gone.
            cache.get("attached")
        print(cache.add("detour", 1))
    """
    # The member is a ring of its own here, so that the keys show which way each call took.
    with (
        dynamokv.join(shared=True, **project.member) as member,
        project.start("-c", SETUP + dedent(code)) as script,
    ):
        assert script.stdout.readline() == "True\n"
        assert ":1:attached" in member.atomic("django")
        member.close()
        assert script.communicate("\n")[0] == "True\n"
    assert ":1:detour" in node.atomic("django")


def test_under_gevent_the_database_works_beside_the_cache(project):
    code = """
        from django.db import connection
        from dynamokv.contrib.django import start
        start()
        cache.set("k", 20)
        print(connection.cursor().execute("select 22").fetchone()[0] + cache.get("k"), "in all")
    """
    patch = "from gevent import monkey; monkey.patch_all(); "
    assert "42 in all" in project.run("-c", patch + SETUP + dedent(code))


def test_without_a_ring_migrate_raises_only_if_it_uses_the_cache(project):
    """In a fresh container it ignored a failed delete, and the stale entry was served later."""
    project.configure(timeout=0.2, seeds=free_addresses(1))
    code = """
        from django.conf import settings
        from django.core.cache import caches
        from django.core.management import call_command
        from django.db.models.signals import pre_migrate

        def use(**_):
            print([cache.delete("a") for _ in range(1000)].count(None), "ignored")

        call_command("migrate", verbosity=0)
        pre_migrate.connect(use)
        try:
            call_command("migrate", verbosity=0)
        except TimeoutError as error:
            print("raised:", error)
        settings.CACHES["default"]["OPTIONS"]["IGNORE_EXCEPTIONS"] = True
        caches["default"] = caches.create_connection("default")
        call_command("migrate", verbosity=0)
    """
    raised, ignored, *_ = project.run("-c", SETUP + dedent(code)).splitlines()
    assert raised.startswith("raised: the member of this host does not serve")
    assert ("IGNORE_EXCEPTIONS" in raised, ignored) == (True, "1000 ignored")


TESTS = """
from django.core.cache import cache
from django.test import SimpleTestCase

cache.set("imported", 1)

class First(SimpleTestCase):
    def test_it(self):
        cache.clear()
        assert cache.add("tested", 1)

class Second(First):
    pass
"""


@pytest.mark.parametrize(
    "runner",
    [
        ("-m", "django", "test", "--parallel=2", "its_tests"),
        (
            "-c",
            SETUP + "from django.core.management import call_command as c; c('test', 'its_tests')",
        ),
    ],
    ids=["parallel", "call_command"],
)
def test_tests_leave_the_live_ring_alone(project, runner):
    (project.folder / "its_tests.py").write_text(TESTS)
    with dynamokv.join(shared=True, **project.member) as live:
        live.atomic("django")["live"] = 1
        assert "Ran 2 tests" in project.run(*runner)
        assert list(live.atomic("django")) == ["live"]


OUTAGE = """
import sys
import logging
import dynamokv, own
from django.conf import settings
from django.core.management import call_command
from django.test import Client

logging.disable()
call_command("migrate", verbosity=0)
with dynamokv.join(partitions=8) as own.up, dynamokv.join(partitions=8) as own.down:
    own.down.close()

    def ask(browser, action, ring):
        own.kv = ring
        page = browser.get(f"/{action}")
        return page.content.decode() if page.status_code == 200 else page.status_code

    for engine in ("cache", "cached_db"):
        settings.SESSION_ENGINE = sys.argv[1] + engine
        old, new = Client(raise_request_exception=False), Client(raise_request_exception=False)
        ask(old, "login", own.up)
        during = [ask(old, "page", own.down), ask(new, "login", own.down)]
        after = [ask(old, "page", own.up), ask(new, "page", own.up)]
        print(engine, *during, *after, ask(old, "logout", own.down), ask(old, "logout", own.up))
"""


OWN_ENGINE = """
from django.contrib.sessions.backends import {engine}

class SessionStore({engine}.SessionStore):
    cache_key_prefix = "shop.{engine}."
"""


@pytest.mark.parametrize(
    ("engines", "ignore"),
    [
        ("django.contrib.sessions.backends.", False),
        ("django.contrib.sessions.backends.", True),
        ("own_", True),
    ],
)
def test_an_outage_logs_no_user_out(project, engines, ignore):
    """The engine ``cache`` took the error for an unknown session, and the cookie was deleted. The
    engine ``cached_db`` raised when it copied the session from the database. With a prefix of
    the project's own, a logout seemed to succeed, but the session stayed in the cache."""
    (project.folder / "own.py").touch()
    for engine in ("cache", "cached_db"):
        (project.folder / f"own_{engine}.py").write_text(OWN_ENGINE.format(engine=engine))
    project.write_settings({"store": "own.kv", "IGNORE_EXCEPTIONS": ignore})
    assert project.run("-c", SETUP + OUTAGE, engines).splitlines() == [
        "cache 500 500 ada anonymous 500 anonymous",
        "cached_db ada ada ada ada 500 anonymous",
    ]


EVICTED = """
import os, dynamokv, own
from own_cache import SessionStore

with dynamokv.join(partitions=8, memory_bytes_max=2_000_000) as own.kv:
    session = SessionStore()
    session.create()
    session["cart"] = os.urandom(4000)
    session.save()
    cache.set("page", os.urandom(4000))
    for number in range(600):
        cache.set(number, os.urandom(8000))
    print("page" in cache, "cart" in SessionStore(session.session_key))
"""


def test_a_full_cache_keeps_the_sessions_of_an_engine_with_its_own_prefix(project):
    (project.folder / "own.py").touch()
    (project.folder / "own_cache.py").write_text(OWN_ENGINE.format(engine="cache"))
    project.write_settings({"store": "own.kv"})
    with (project.folder / "settings.py").open("a") as settings:
        settings.write('SESSION_ENGINE = "own_cache"')
    assert project.run("-c", SETUP + EVICTED).split() == ["False", "True"]


STRICT_SITE = """
ALLOWED_HOSTS, SECURE_SSL_REDIRECT = ["shop.example"], True
MIDDLEWARE += ["django.middleware.security.SecurityMiddleware"]
MIDDLEWARE += ["django.middleware.common.CommonMiddleware"]
MIDDLEWARE.insert(0, "dynamokv.contrib.django.probes")
DYNAMOKV_PROBE_DETAILS = True
"""

KUBELET = """
import asyncio, logging, sys, httpx2
from django.core import asgi, wsgi
if sys.argv[1] == "wsgi":
    get = httpx2.Client(transport=httpx2.WSGITransport(wsgi.get_wsgi_application())).get
else:
    http = httpx2.AsyncClient(transport=httpx2.ASGITransport(asgi.get_asgi_application()))
    get = lambda url, headers: asyncio.run(http.get(url, headers=headers))
logging.getLogger("django.request").addHandler(logging.StreamHandler(sys.stdout))
for path, *headers in map(str.split, sys.stdin):
    answer = get(f"http://192.0.2.7:8000{path}", headers=dict.fromkeys(headers, "192.0.2.9"))
    print(answer.status_code, repr(answer.text))
"""


@pytest.mark.parametrize("kind", ["wsgi", "asgi"])
def test_the_probes_answer_a_kubelet_that_the_site_would_refuse(project, kind):
    seeds = [project.address, free_addresses(1)[0]]
    project.configure(seeds=seeds)
    with (project.folder / "settings.py").open("a") as settings:
        settings.write(STRICT_SITE)
    with project.start("-c", KUBELET, kind) as process:

        def get(request):
            print(request, file=process.stdin, flush=True)
            return process.stdout.readline()

        assert get("/livez").startswith("200")
        assert get("/readyz").startswith("503")
        waiting.until(lambda: seeds[1] in get("/readyz"), "it names the missing seed")
        assert seeds[1] not in get("/readyz X-Forwarded-For")
        with dynamokv.join(seeds[1], seeds=seeds, partitions=8):
            waiting.until(lambda: get("/readyz").startswith("200"), "it is ready")
            assert get("/readyz?consistency=ANY").startswith("200")
            assert get("/readyz?consistency=9").startswith("503")
        assert get("/page").startswith("400")
