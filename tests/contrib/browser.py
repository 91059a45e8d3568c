"""A Flask application that runs the function which a test sends it, and a browser for it."""

from __future__ import annotations

import contextvars
import itertools
from datetime import timedelta

import flask

LIFETIME_SECONDS = 120


def application(interface=None, **config):
    """Without ``interface``, it has Flask's own sessions."""
    app = flask.Flask("shop")
    app.config.update(SECRET_KEY="test", **config)
    app.permanent_session_lifetime = timedelta(seconds=LIFETIME_SECONDS)
    app.logger.disabled = True
    if interface is not None:
        app.session_interface = interface

    @app.get("/")
    def run():
        flask.request.environ["test.view"]()
        return "done"

    return app


class Browser:
    """One cookie jar. Each request reaches the next of ``apps``."""

    def __init__(self, apps, cookies=()):
        self._apps = apps
        self._turns = itertools.cycle(apps)
        self.cookies = dict(cookies)

    @property
    def id(self):
        return self.cookies.get("session", "")

    def copy(self):
        """Another browser, which has got hold of the cookies as they are now."""
        return Browser(self._apps, self.cookies)

    def request(self, view, *, meanwhile=None, status=200):
        """Run ``view()`` in a request, and then ``meanwhile()`` before its session is saved."""

        def run():
            self.result = view()
            if meanwhile is not None:
                contextvars.Context().run(meanwhile)

        header = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        client = next(self._turns).test_client(use_cookies=False)
        answer = client.get("/", headers={"Cookie": header}, environ_overrides={"test.view": run})
        assert answer.status_code == status
        for cookie in answer.headers.getlist("Set-Cookie"):
            name, _, value = cookie.partition(";")[0].partition("=")
            self.cookies[name] = value
            if not value:
                del self.cookies[name]
        return answer

    def ask(self, view):
        """What ``view()`` returns in a request."""
        self.request(view)
        return self.result

    def set(self, **entries):
        return self.request(lambda: flask.session.update(entries))

    def entries(self):
        return self.ask(lambda: dict(flask.session))
