"""One application with Flask's own sessions and with those in a ring: no difference may show.

``make lowest`` runs this file with the oldest Flask that the extra allows.
"""

from __future__ import annotations

import dataclasses
import re
from datetime import UTC, date, datetime
from decimal import Decimal
from uuid import UUID

import flask
import pytest
from flask import session
from markupsafe import Markup

from dynamokv.contrib.flask import Sessions
from dynamokv.testing import Ring
from tests.contrib.browser import Browser, application


@pytest.fixture(scope="module")
def kv():
    with Ring(1) as ring:
        yield ring[0]


def browsers(kv, **config):
    return Browser([application(**config)]), Browser(
        [application(Sessions(kv, "flask-sessions"), **config)]
    )


def headers(answer):
    """Without the cookie's value, and without the time of an expiry in the future."""
    cookies = [
        re.sub(r"^(\w+)=[^;]+|(Expires)=(?!Thu, 01 Jan 1970)[^;]+", r"\1\2=*", cookie)
        for cookie in answer.headers.getlist("Set-Cookie")
    ]
    return answer.headers.get("Vary"), cookies


STEPS = {
    "no use, no session": lambda: None,
    "read, no session": lambda: session.get("user"),
    "clear, no session": lambda: session.clear(),
    "flash and show": lambda: (flask.flash("hello"), flask.get_flashed_messages()),
    "write": lambda: session.update(user="ada"),
    "no use": lambda: None,
    "get": lambda: session.get("user"),
    "index": lambda: session["user"],
    "in": lambda: "user" in session,
    "setdefault, present": lambda: session.setdefault("user", "bob"),
    "pop, absent": lambda: session.pop("other", None),
    "write the same": lambda: session.update(user="ada"),
    "modified": lambda: setattr(session, "modified", True),
    "flash": lambda: flask.flash(Markup("<b>saved</b>"), "note"),
    "show": lambda: flask.render_template_string("{{ get_flashed_messages()[0] }}"),
    "pop the last": lambda: session.pop("user"),
    "permanent": lambda: setattr(session, "permanent", True),
    "no use, permanent": lambda: None,
    "read, permanent": lambda: dict(session),
    "clear and write": lambda: (session.clear(), session.update(user="bob")),
    "read again": lambda: dict(session),
    "clear": lambda: session.clear(),
    "read, cleared": lambda: dict(session),
}


@pytest.mark.sampled
@pytest.mark.parametrize(
    "config",
    [
        {},
        {"SESSION_REFRESH_EACH_REQUEST": False, "SESSION_COOKIE_HTTPONLY": False},
        {
            "SESSION_COOKIE_NAME": "sid",
            "SESSION_COOKIE_DOMAIN": "shop.example",
            "SESSION_COOKIE_PATH": "/shop",
            "SESSION_COOKIE_SECURE": True,
            "SESSION_COOKIE_SAMESITE": "None",
            "SESSION_COOKIE_PARTITIONED": True,
        },
    ],
)
def test_headers_and_results_are_those_of_flask(kv, config):
    own, ours = browsers(kv, **config)
    for name, step in STEPS.items():
        assert headers(ours.request(step)) == headers(own.request(step)), name
        assert ours.result == own.result, name


@dataclasses.dataclass
class Point:
    x: int


@pytest.mark.sampled
@pytest.mark.parametrize(
    "value",
    [
        None,
        [True, 1, 1.0, 2**70, "\N{SNOWMAN}\ud800", float("inf")],
        (1, [2, (3,)]),
        b"\x00\xff",
        {"html": Markup("<b>")},
        UUID(int=7),
        datetime(2026, 1, 2, 3, 4, 5, 6),
        datetime(2026, 1, 2, tzinfo=UTC),
        date(2026, 1, 2),
        Decimal("1.50"),
        {1: "one"},
        {" t": "looks like a tag"},
        Point(1),
    ],
    ids=ascii,
)
def test_a_value_comes_back_as_from_flask(kv, value):
    own, ours = browsers(kv)
    own.set(value=value)
    ours.set(value=value)
    assert repr(ours.entries()) == repr(own.entries())


def test_a_value_that_cannot_be_stored_fails_the_request_and_keeps_the_session(kv):
    for browser in browsers(kv):
        browser.set(user="ada")
        browser.request(lambda: session.update(value=object()), status=500)
        assert browser.entries() == {"user": "ada"}


def test_a_change_before_an_error_page_is_saved(kv):
    for browser in browsers(kv):
        browser.request(lambda: (session.update(user="ada"), 1 / 0), status=500)
        assert browser.entries() == {"user": "ada"}


def test_the_test_client_can_prepare_a_session(kv):
    for app in application(), application(Sessions(kv, "flask-sessions")):
        client = app.test_client()
        with client.session_transaction() as prepared:
            prepared["pair"] = (1, 2)
        with client.session_transaction() as found:
            assert found == {"pair": (1, 2)}
