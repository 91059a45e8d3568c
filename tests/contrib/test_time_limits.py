"""What a signal handler raises arrives as itself at any moment of an adapter's call."""

import itertools

import flask
import pytest

from dynamokv.api.plumbing import turns
from dynamokv.api.plumbing.sessions.connection import RingConnection
from dynamokv.contrib.cachelib import DynamoKVCache
from dynamokv.contrib.django import DynamoCache
from dynamokv.contrib.flask import Sessions
from dynamokv.contrib.limits import DynamoKVStorage
from tests.contrib.browser import application
from tests.support.signals import lost_interrupts

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def own_queues(monkeypatch):
    """An interrupted clean-up leaves its place in a queue behind."""
    monkeypatch.setattr(turns, "_queues", {})


def test_django(node):
    cache = DynamoCache([node.address], {})
    assert lost_interrupts(lambda: (cache.set("k", [1]), cache.get_many(["k"]))) == {}
    assert cache.get("k") == [1]


def test_django_connects_after_an_interrupted_first_call(node, monkeypatch):
    def interrupted(*_):
        raise KeyboardInterrupt

    cache = DynamoCache([node.address], {"OPTIONS": {"timeout": 19}})
    with monkeypatch.context() as patch:
        patch.setattr(RingConnection, "begin", interrupted)
        with pytest.raises(KeyboardInterrupt):
            cache.get("absent")
    assert cache.get("absent") is None


def test_cachelib(node):
    cache = DynamoKVCache(node)
    assert lost_interrupts(lambda: (cache.set("k", [1]), cache.get_many("k"))) == {}
    assert cache.get("k") == [1]


def test_limits(node):
    storage, keys = DynamoKVStorage(f"dynamokv://{node.address}", True), itertools.count()
    try:
        assert lost_interrupts(lambda: storage.acquire_entry(str(next(keys)), 5, 60)) == {}
    finally:
        storage.close()


def test_flask(node):
    class Limit(TimeoutError, TypeError):
        """No ``RuntimeError``, which Werkzeug takes for the absence of a request."""

    sessions = Sessions(node, "flask-sessions")
    app = application(sessions)

    def request():
        session = sessions.open_session(app, flask.request)
        session["cart"] = ["tea"]
        sessions.save_session(app, session, flask.Response())

    with app.test_request_context():
        assert lost_interrupts(request, Limit) == {}
