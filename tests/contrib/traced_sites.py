"""``traced_sites.py SITE FOLDER``: sites that know nothing of tracing, and their visitors."""

import asyncio
import os
import sys
from pathlib import Path

import dynamokv

KEY, VALUE = "s3cret-key", "s3cret-value"

# This module is also the settings and the URLs of the Django site.
SECRET_KEY = "of a test"
ALLOWED_HOSTS = ["testserver"]
ROOT_URLCONF = "__main__"
MIDDLEWARE = ["django.contrib.sessions.middleware.SessionMiddleware"]
SESSION_ENGINE = "django.contrib.sessions.backends.cache"
CACHES = {
    "default": {
        "BACKEND": "dynamokv.contrib.django.DynamoCache",
        "LOCATION": os.environ.get("CACHE_URL"),
    }
}
urlpatterns = []


def django_site(folder):
    import django
    from django.core.cache import cache
    from django.http import HttpResponse
    from django.test import AsyncClient, Client
    from django.urls import path

    def write(request):
        request.session[KEY] = cache.get_or_set(KEY, VALUE)
        return HttpResponse()

    async def read(request):
        return HttpResponse(request.session[KEY] + await cache.aget(KEY))

    django.setup()
    urlpatterns.extend([path("write", write), path("read", read)])
    browser = AsyncClient()
    browser.cookies = Client().get("/write").cookies
    assert asyncio.run(browser.get("/read")).content.decode() == VALUE * 2
    (folder / "session").write_text(browser.cookies["sessionid"].value)


def fastapi_site(folder):
    from fastapi import FastAPI
    from fastapi.testclient import TestClient

    from dynamokv.contrib.asgi import lifespan
    from dynamokv.contrib.fastapi import KV, BlockingKV

    app = FastAPI(lifespan=lifespan(partitions=8))

    @app.get("/awaited")
    async def awaited(kv: KV):
        await kv.put(KEY, VALUE)
        return [await kv.get(KEY, consistency=level) for level in ("one", "all")]

    @app.get("/threaded")
    def threaded(kv: BlockingKV):
        return [kv.get(KEY, consistency=level) for level in ("one", "all")]

    with TestClient(app) as browser:
        assert browser.get("/awaited").json() == browser.get("/threaded").json() == [VALUE] * 2


def forking_site(folder):
    from tests.runtime.read_table.test_reads import TERM, leased, warm

    with dynamokv.join(shared=True, data_dir=folder / "data", partitions=8, **TERM) as kv:
        leased(kv).bucket("parent").put(KEY, VALUE)
        if child := os.fork():
            assert os.waitpid(child, 0)[1] == 0
        else:
            bucket = kv.bucket("child")
            bucket.put(KEY, VALUE)
            warm(kv, bucket, KEY)
            assert bucket.get(KEY) == VALUE


if __name__ == "__main__":
    assert "dynamokv.contrib.celery" not in sys.modules
    globals()[sys.argv[1]](Path(sys.argv[2]))
