"""What the adapters store, as kinds of data like those of ``contents.py``."""

from contextlib import contextmanager
from datetime import date
from random import Random

from tests.upgrade.programs.contents import HOUR

LARGE = Random(1).randbytes(1_200_000)


def url_of(kv):
    return f"dynamokv://{kv.status()['address']}"


class DjangoCache:
    since = "0.1.0b"

    def cache(self, kv):
        from dynamokv.contrib.django import DynamoCache

        return DynamoCache("", {"KEY_PREFIX": "shop", "OPTIONS": {"store": kv}})

    def write(self, kv):
        self.cache(kv).set_many({"day": date(2020, 2, 29), "hits": 41}, HOUR)

    def check(self, kv):
        assert self.cache(kv).get_many(["day", "hits"]) == {"day": date(2020, 2, 29), "hits": 41}

    def use(self, kv):
        assert self.cache(kv).incr("hits") == 42


class LargeDjangoEntries(DjangoCache):
    since = "0.2.0"

    def write(self, kv):
        self.cache(kv).set("large", LARGE, HOUR)

    def check(self, kv):
        assert self.cache(kv).get("large") == LARGE

    def use(self, kv):
        assert self.cache(kv).delete("large")
        assert self.cache(kv).get("large") is None


class DjangoCollections:
    since = "0.4.0"

    def cache(self, kv):
        from django.conf import settings

        if not settings.configured:
            settings.configure()
        from dynamokv.contrib.django import DjangoRedisCache

        return DjangoRedisCache("", {"OPTIONS": {"store": kv}})

    def write(self, kv):
        cache = self.cache(kv)
        cache.sadd("set", "tea", 1)
        cache.hset("hash", "field", [1])
        cache.zadd("scores", {"ada": 2.5, "bob": 1})

    def check(self, kv):
        cache = self.cache(kv)
        assert (cache.smembers("set"), cache.hkeys("hash")) == ({"tea", 1}, ["field"])
        assert cache.zrange("scores", 0, -1, withscores=True) == [("bob", 1), ("ada", 2.5)]

    def use(self, kv):
        assert self.cache(kv).sadd("set", "tea", "milk") == 1


class Cachelib:
    since = "0.1.0"

    def cache(self, kv):
        from dynamokv.contrib.cachelib import DynamoKVCache

        return DynamoKVCache(kv)

    def write(self, kv):
        self.cache(kv).set_many({"day": date(2020, 2, 29), "hits": 41}, HOUR)

    def check(self, kv):
        assert self.cache(kv).get_many("day", "hits") == [date(2020, 2, 29), 41]

    def use(self, kv):
        assert self.cache(kv).inc("hits") == 42


class FlaskSessions:
    since = "0.1.0b"

    def visit(self, kv, cookie="", **changes):
        """One request. Returns the session as it was found, and the cookie afterwards."""
        import flask

        from dynamokv.contrib.flask import Sessions

        app = flask.Flask("shop")
        app.session_interface = Sessions(kv, bucket="flask-sessions")

        @app.route("/")
        def page():
            found = dict(flask.session)
            if changes:
                flask.session.update(changes)
            return found

        browser = app.test_client()
        browser.set_cookie("session", cookie)
        return browser.get("/").json, browser.get_cookie("session").value

    def write(self, kv):
        kv.put("cookie", self.visit(kv, user="ada", cart=[1, 2])[1])

    def check(self, kv):
        assert self.visit(kv, kv.get("cookie"))[0] == {"user": "ada", "cart": [1, 2]}

    def use(self, kv):
        cookie = self.visit(kv, kv.get("cookie"), cart=[3])[1]
        assert self.visit(kv, cookie)[0] == {"user": "ada", "cart": [3]}


class RateLimits:
    since = "0.1.0"

    def limiters(self, kv):
        from limits import parse, strategies

        from dynamokv.contrib.limits import DynamoKVStorage

        storage = DynamoKVStorage(url_of(kv))
        kinds = strategies.FixedWindowRateLimiter, strategies.MovingWindowRateLimiter
        return [(kind(storage), parse("3/hour")) for kind in kinds]

    def write(self, kv):
        assert all(it.hit(limit, "ada", cost=2) for it, limit in self.limiters(kv))

    def check(self, kv):
        for limiter, limit in self.limiters(kv):
            assert limiter.get_window_stats(limit, "ada").remaining == 1

    def use(self, kv):
        for limiter, limit in self.limiters(kv):
            assert [limiter.hit(limit, "ada") for _ in range(2)] == [True, False]


def echo(value):
    return value


class CeleryResults:
    """A finished task, and a chord of which one of two tasks has run."""

    since = "0.1.0"

    @contextmanager
    def app(self, kv):
        import celery

        app = celery.Celery(broker="memory://", backend=url_of(kv))
        app.task(name="echo", shared=False, lazy=False)(echo)
        with app, app.backend.store:
            yield app

    def sent(self, app):
        """The request and the arguments of each task in the queue."""
        with app.connection_for_read() as connection, connection.channel() as channel:
            messages = [*iter(lambda: channel.basic_get("celery", no_ack=True), None)]
        return [[{**it.headers, **it.decode()[2]}, it.decode()[0]] for it in messages]

    def run(self, app, request, arguments):
        from celery.app.trace import build_tracer

        build_tracer("echo", app.tasks["echo"], app=app)(request["id"], arguments, {}, request)

    def write(self, kv):
        import celery

        with self.app(kv) as app:
            app.backend.mark_as_done("task", {"total": 3})
            task = app.tasks["echo"]
            celery.chord([task.s("first"), task.s("second")], task.s(), app=app)()
            first, second = self.sent(app)
            self.run(app, *first)
            kv.put("queued task", second)

    def check(self, kv):
        with self.app(kv) as app:
            assert app.backend.get_result("task") == {"total": 3}

    def use(self, kv):
        with self.app(kv) as app:
            self.run(app, *kv.get("queued task"))
            assert [arguments for _, arguments in self.sent(app)] == [[["first", "second"]]]


ADAPTERS = [
    *(DjangoCache(), LargeDjangoEntries(), DjangoCollections(), Cachelib(), FlaskSessions()),
    *(RateLimits(), CeleryResults()),
]


def use(kv, kinds):
    for kind in kinds:
        kind.use(kv)
