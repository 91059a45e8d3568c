"""The rows about Django, Flask and the other libraries."""

from contextlib import contextmanager
from random import Random

from tests.support.ports import free_addresses
from tests.upgrade.programs.breaks.rows import expect, member, row


def visit(sessions, cookie="", **changes):
    """One request. Returns the session afterwards, and its cookie."""
    import flask

    site = flask.Flask("shop")
    site.session_interface = sessions

    @site.route("/")
    def page():
        flask.session.update(changes)
        return dict(flask.session)

    browser = site.test_client()
    browser.set_cookie("session", cookie)
    return browser.get("/").json, browser.get_cookie("session").value


def log_in(app):
    from dynamokv.contrib.flask import Sessions

    app.file("cookie", visit(Sessions(app.kv), user="ada")[1])


@row("UsageError", "bucket", stored=log_in)
def sessions_bucket(app, stepped):
    from dynamokv.contrib.flask import Sessions

    sessions = Sessions(app.kv, bucket="flask-sessions") if stepped else Sessions(app.kv)
    expect(visit(sessions, (app.folder / "cookie").read_text())[0], {"user": "ada"})


@contextmanager
def django_caches(**configured):
    """Django's ``caches``, with these entries of ``CACHES``."""
    import django
    from django.conf import settings
    from django.core.cache import caches
    from django.test import override_settings

    if not settings.configured:
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
        apps = ["django.contrib.contenttypes"]
        settings.configure(DATABASES={"default": database}, INSTALLED_APPS=apps)
        django.setup()
    backend = {"BACKEND": "dynamokv.contrib.django.DynamoCache"}
    with override_settings(CACHES={name: backend | it for name, it in configured.items()}):
        yield caches


@row("ConfigError", "KEY_PREFIX")
def django_same_prefix(app, stepped):
    ring = {"LOCATION": f"dynamokv://{app.kv.address}"}
    pages = (ring | {"KEY_PREFIX": "pages"}) if stepped else ring
    with django_caches(default=ring, pages=pages) as caches:
        caches["pages"].set("home", "<html>")
        expect(caches["pages"].get("home"), "<html>")


@row("ConfigError", "OPTIONS")
def django_misplaced_option(app, stepped):
    option = {"IGNORE_EXCEPTIONS": True}
    ring = {"LOCATION": f"dynamokv://{app.kv.address}", "KEY_PREFIX": app.name}
    with django_caches(default=ring | ({"OPTIONS": option} if stepped else option)) as caches:
        caches["default"].set("home", "<html>")
        expect(caches["default"].get("home"), "<html>")


@row("Overloaded", "full")
def large_expiry(_, stepped):
    report = Random(0).randbytes(5_000_000)
    with (
        member(memory_bytes_max="32MiB" if stepped else "8MiB") as kv,
        django_caches(default={"LOCATION": f"dynamokv://{kv.address}"}) as caches,
    ):
        caches["default"].add("report", report, 60)
        expect(caches["default"].touch("report", 600), True)


@row("ConfigError", "prefix")
def channel_layers_same_prefix(app, stepped):
    from channels.layers import get_channel_layer
    from django.test import override_settings

    layer = {"BACKEND": "dynamokv.contrib.channels.DynamoChannelLayer"}
    chat = (layer | {"CONFIG": {"prefix": "chat"}}) if stepped else layer
    with (
        django_caches(default={"LOCATION": f"dynamokv://{app.kv.address}"}),
        override_settings(CHANNEL_LAYERS={"default": layer, "chat": chat}),
    ):
        expect(get_channel_layer("chat") is get_channel_layer(), False)


@row("JoinTimeout")
def django_migrate(_, stepped):
    from django.core.management import call_command
    from django.db.models.signals import pre_migrate

    def migration(**_):
        pre_migrate.disconnect(migration)
        ran.append(caches["default"].delete("menu"))

    ran, options = [], {"connect_timeout": 0.1, "IGNORE_EXCEPTIONS": stepped}
    [nobody] = free_addresses(1)
    with django_caches(default={"LOCATION": f"dynamokv://{nobody}", "OPTIONS": options}) as caches:
        pre_migrate.connect(migration)
        call_command("migrate", verbosity=0)
    expect(len(ran), 1)


@row("ConfigError", "prefix")
def clear_of_shared_prefix(_, stepped):
    from dynamokv.contrib.cachelib import DynamoKVCache

    with member() as kv:
        pages = DynamoKVCache(kv)
        users = DynamoKVCache(kv, key_prefix="users") if stepped else DynamoKVCache(kv)
        pages.set("home", "<html>")
        pages.clear()
        users.set("ada", 1)
        expect((pages.get("home"), users.get("ada")), (None, 1))


@row("ConfigError", "CACHE_KEY_PREFIX")
def flask_caching_prefix(app, stepped):
    import flask
    from flask_caching import Cache

    config = {
        "CACHE_TYPE": "dynamokv.contrib.flask_caching.DynamoKVCache",
        "CACHE_OPTIONS": {"store": app.kv},
        "CACHE_REDIS_DB": 1,
    }
    if stepped:
        config["CACHE_KEY_PREFIX"] = "shop"
    cache = Cache(flask.Flask("shop"), config=config)
    cache.set("home", "<html>")
    expect(cache.get("home"), "<html>")
