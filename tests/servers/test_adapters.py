"""An adapter's member starts with the server, also where the workers are forked in C."""

import pytest

from tests.servers.server import SECONDS, serving
from tests.waiting import until

pytestmark = pytest.mark.program

FLASK = """
import os
import flask, flask_caching

app = flask.Flask(__name__)
app.config["CACHE_TYPE"] = "dynamokv.contrib.flask_caching.DynamoKVCache"
app.config["CACHE_DYNAMOKV_URL"] = f"dynamokv://{os.path.abspath('ring')}"
cache = flask_caching.Cache(app)

import uwsgidecorators  # it takes the hook for itself

@app.get("/")
def hit():
    return f"{os.getpid()} {cache.cache.inc('hits')}"
"""

DJANGO = """
import os
from django.conf import settings
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

url = f"dynamokv://{os.path.abspath('ring')}"
settings.configure(
    ALLOWED_HOSTS=["*"],
    CACHES={"default": {"BACKEND": "dynamokv.contrib.django.DynamoCache", "LOCATION": url}},
    INSTALLED_APPS=["dynamokv.contrib.django"],
    ROOT_URLCONF=__name__,
)
app = get_wsgi_application()
cache.add("hits", 0)
urlpatterns = [path("", lambda _: HttpResponse(f"{os.getpid()} {cache.incr('hits')}"))]
"""


@pytest.mark.parametrize("application", [FLASK, DJANGO], ids=["flask", "django"])
def test_a_worker_of_uwsgi_runs_the_member_before_any_request(application, tmp_path):
    def runner():
        lock = tmp_path / "ring" / "LOCK"
        words = lock.read_text().split() if lock.exists() else []
        return words and words[0] != str(server.process.pid) and words[0]

    with serving(tmp_path, application, "uwsgi --master") as server:
        first = until(runner, "a worker runs the member", SECONDS)
        answers = server.answers_of(2)
        assert first in {pid for pid, _ in answers}
        assert sorted(int(hits) for _, hits in answers) == list(range(1, len(answers) + 1))
