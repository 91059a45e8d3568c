"""Flask sessions on three simulated members. Each request of a browser reaches the next member.

``meanwhile`` runs other requests while one is under way, so each overlap is the same in every run.
"""

from __future__ import annotations

import json
import secrets
from contextlib import closing
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import flask
import flask_login
import pytest
from flask import session

import dynamokv
from dynamokv.api.atomic.blocking import AtomicBucket
from dynamokv.contrib import flask_store
from dynamokv.contrib.flask import Sessions
from dynamokv.testing import Ring
from tests.contrib import flask_logouts
from tests.contrib.browser import LIFETIME_SECONDS, Browser, application

BUCKET = "flask-sessions"
GOLDEN = Path(__file__).parents[1] / "golden" / "flask-session-v2.json"


class User(flask_login.UserMixin):
    def __init__(self, id):
        self.id = id


def browser_of(ring, **options):
    apps = [
        application(Sessions(member, **{"bucket": "flask-sessions"} | options)) for member in ring
    ]
    for app in apps:
        flask_login.LoginManager(app).user_loader(User)
        app.config["SESSION_PROTECTION"] = None
    return Browser(apps)


@pytest.fixture(scope="module")
def ring():
    with Ring(3) as found:
        yield found


@pytest.fixture
def browser(ring):
    return browser_of(ring)


def write(**entries):
    return lambda: session.update(entries)


def login(name="ada", **options):
    return lambda: flask_login.login_user(User(name), **options)


def user():
    return flask_login.current_user.get_id()


def clear():
    session.clear()


def renew():
    session.renew()


def login_with_renew():
    session.renew()
    session["user"] = "ada"


def login_with_clear():
    session.clear()
    session["user"] = "ada"


def sets_no_cookie(answer):
    return "Set-Cookie" not in answer.headers


# --- one request after the other ------------------------------------------------------------------


def test_a_session_is_there_at_each_member_and_the_cookie_has_no_content(ring, browser):
    browser.set(user="ada lovelace")
    assert [browser.entries() for _ in ring] == [{"user": "ada lovelace"}] * 3
    assert flask_store.WELL_FORMED_ID.fullmatch(browser.id)
    assert browser_of(ring).entries() == {}


def test_a_value_changed_in_place_is_saved(browser):
    browser.set(cart={"items": []}, tags={"new"})
    browser.request(lambda: (session["cart"]["items"].append("tea"), session["tags"].add("sale")))
    assert browser.entries() == {"cart": {"items": ["tea"]}, "tags": {"new", "sale"}}


def test_buckets_share_no_sessions(ring, browser):
    browser.set(user="ada")
    other = browser_of(ring, bucket="other")
    other.cookies = browser.cookies
    assert other.entries() == {}


@pytest.mark.slow
def test_a_session_expires_unless_it_is_permanent_and_visited(ring):
    visited, idle, plain = (browser_of(ring) for _ in range(3))
    for browser in visited, idle:
        browser.set(_permanent=True)
    plain.set(user="ada")
    ring.advance(LIFETIME_SECONDS - 10)
    assert visited.entries()
    assert plain.entries()
    ring.advance(20)
    assert (visited.entries(), idle.entries(), plain.entries()) == ({"_permanent": True}, {}, {})


@pytest.mark.parametrize(
    "cookie", ["x" * 3000, "unknown", "v2.unknown", "v2.", "\xff\xfe", '"a\\000b\\012"', "../*"]
)
def test_a_made_up_cookie_begins_a_new_session(browser, cookie):
    browser.cookies["session"] = cookie
    forged = browser.copy()
    assert browser.entries() == {}
    browser.set(user="ada")
    assert (browser.entries(), forged.entries()) == ({"user": "ada"}, {})


def test_unsuitable_arguments_are_refused(ring):
    with pytest.raises(dynamokv.UsageError, match="asyncio"):
        Sessions(dynamokv.AsyncNode.__new__(dynamokv.AsyncNode))
    with pytest.raises(dynamokv.UsageError, match="must be a list"):
        Sessions(ring[0], "flask-sessions", login_keys="user")


def test_a_handle_from_a_url_needs_no_start(tmp_path):
    kv = dynamokv.from_url(f"dynamokv://{tmp_path}/ring?durability=os")
    with closing(kv):
        browser = Browser([application(Sessions(kv, "flask-sessions"))])
        assert browser.entries() == {}
        browser.set(user="ada")
        assert browser.entries() == {"user": "ada"}


# --- new ids --------------------------------------------------------------------------------------


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (write(), login_with_renew),
        (write(), login_with_clear),
        (write(), login()),
        (login(), login()),
        (login(), login("bob")),
        (login(), flask_login.logout_user),
        (login(fresh=False), flask_login.confirm_login),
        (write(), write(account=1)),
        (write(account=1), write(account=2)),
        (write(account=1), lambda: session.pop("account")),
        (write(), clear),
    ],
)
def test_a_login_or_logout_ends_the_id(ring, first, second):
    browser = browser_of(ring, login_keys=["account"])
    browser.set(cart="tea")
    browser.request(first)
    earlier = browser.copy()
    browser.request(second)
    assert browser.id != earlier.id
    assert earlier.entries() == {}
    assert ("cart" in browser.entries()) == (second not in (clear, login_with_clear))


def test_remember_me_gives_a_new_id_once(browser):
    browser.request(login(remember=True))
    del browser.cookies["session"]
    browser.set(cart="tea")
    earlier = browser.id
    assert browser.ask(user) == "ada"
    remembered = browser.id
    assert browser.ask(user) == "ada"
    assert earlier != remembered == browser.id


# --- requests that overlap ------------------------------------------------------------------------


def test_overlapping_requests_keep_each_others_entries(browser):
    browser.set(kept=0, removed=0, both=0)
    browser.request(
        write(slow=1, both=1),
        meanwhile=lambda: browser.request(
            lambda: (session.update(quick=2, both=2), session.pop("removed"))
        ),
    )
    assert browser.entries() == {"kept": 0, "slow": 1, "quick": 2, "both": 1}


@pytest.mark.parametrize("slow", [write(slow=1), lambda: (session.update(slow=1), renew())])
def test_a_write_between_the_read_and_the_write_of_a_save_is_kept(ring, browser, slow, monkeypatch):
    browser.set(kept=0)
    before = ring[0].atomic(BUCKET).estimated_count()
    compare_and_set, pending = AtomicBucket.compare_and_set, [browser.copy()]

    def overtaken(*arguments, **options):
        if pending:
            pending.pop().set(quick=2)
        return compare_and_set(*arguments, **options)

    monkeypatch.setattr(AtomicBucket, "compare_and_set", overtaken)
    id = browser.id
    browser.request(slow)
    assert browser.entries() == {"kept": 0, "slow": 1, "quick": 2}
    ring.advance(1)
    assert ring[0].atomic(BUCKET).estimated_count() == before + (browser.id != id)


def test_a_removed_entry_is_not_brought_back_by_a_slow_change(browser):
    browser.set(token="first", cart="tea")
    browser.request(
        write(token="second"), meanwhile=lambda: browser.request(lambda: session.pop("token"))
    )
    assert browser.entries() == {"cart": "tea"}


def test_each_flashed_message_is_shown_once(browser):
    browser.request(lambda: (session.update(cart="tea"), flask.flash("shown")))

    def meanwhile():
        assert browser.ask(flask.get_flashed_messages) == ["shown"]
        browser.request(lambda: flask.flash("quick"))

    browser.request(lambda: flask.flash("slow"), meanwhile=meanwhile)
    browser.request(
        flask.get_flashed_messages, meanwhile=lambda: browser.request(lambda: flask.flash("last"))
    )
    assert browser.ask(flask.get_flashed_messages) == ["last"]


def test_an_entry_is_kept_if_another_request_takes_the_last_one(browser):
    browser.request(lambda: flask.flash("hello"))
    earlier = browser.copy()
    browser.request(
        write(cart="tea"), meanwhile=lambda: browser.request(flask.get_flashed_messages)
    )
    assert (browser.entries(), earlier.entries()) == ({"cart": "tea"}, {})


SLOW = {
    "reads": write(),
    "adds": write(seen=1),
    "changes": write(token="second"),
    "renews": renew,
    "changes and renews": lambda: (session.update(token="second"), renew()),
    "copies and clears": lambda: session.update((dict(session), session.clear())[0]),
}


@pytest.mark.sampled
@pytest.mark.parametrize("slow", SLOW)
@pytest.mark.parametrize("logout", [clear, lambda: (clear(), flask.flash("good bye"))])
def test_a_slow_request_does_not_undo_a_clear(browser, slow, logout):
    browser.set(_permanent=True, token="first")
    earlier = browser.copy()
    answer = browser.request(SLOW[slow], meanwhile=lambda: browser.request(logout))
    assert sets_no_cookie(answer)
    assert browser.entries().keys() <= {"_flashes"}
    assert earlier.entries() == {}


@pytest.mark.sampled
@pytest.mark.parametrize("slow", SLOW)
def test_a_slow_request_does_not_undo_logout_user(browser, slow):
    browser.set(_permanent=True, token="first")
    browser.request(login())
    earlier = browser.copy()
    browser.request(SLOW[slow], meanwhile=lambda: browser.request(flask_login.logout_user))
    assert (browser.ask(user), earlier.ask(user)) == (None, None)


@pytest.mark.parametrize("logout", [clear, flask_login.logout_user])
def test_a_slow_logout_holds_although_the_id_has_changed(browser, logout):
    browser.request(login())
    renewed = browser.copy()
    browser.request(logout, meanwhile=lambda: [renewed.request(renew) for _ in range(2)])
    assert renewed.ask(user) is None


@pytest.mark.sampled
@pytest.mark.parametrize("quick", [login_with_renew, login_with_clear])
@pytest.mark.parametrize("slow", [write(), write(user="eve"), renew, lambda: session.pop("next")])
@pytest.mark.parametrize("entries", [{}, {"_permanent": True}])
def test_a_slow_request_leaves_a_login_and_its_cookie_alone(browser, entries, slow, quick):
    browser.set(next="/", **entries)
    assert sets_no_cookie(browser.request(slow, meanwhile=lambda: browser.request(quick)))
    assert browser.entries()["user"] == "ada"


def test_a_slow_logout_does_not_delete_the_cookie_of_the_next_login(browser):
    browser.set(user="bob")
    browser.request(clear, meanwhile=lambda: (browser.request(clear), browser.set(user="ada")))
    assert browser.entries() == {"user": "ada"}


def test_an_entry_written_across_a_login_and_a_logout_is_kept(browser):
    browser.set(language="en")
    browser.request(
        write(cart="tea"),
        meanwhile=lambda: (browser.request(login()), browser.request(flask_login.logout_user)),
    )
    assert browser.entries() == {"language": "en", "cart": "tea"}


def test_the_holder_of_an_earlier_id_gains_nothing_from_a_login(browser):
    browser.set(cart="tea")
    other = browser.copy()
    other.request(
        login("eve"),
        meanwhile=lambda: browser.request(lambda: (login()(), session.update(admin=True))),
    )
    assert (browser.ask(user), other.ask(user)) == ("ada", "eve")
    assert "admin" not in other.entries()


@pytest.mark.parametrize("view", [login_with_renew, login_with_clear])
@pytest.mark.parametrize("entries", [{"csrf": "x"}, {"user": "ada"}, {"user": "bob"}])
def test_a_double_click_logs_in_although_the_first_answer_is_dropped(browser, entries, view):
    browser.set(**entries)
    first_click, third_click = browser.copy(), browser.copy()
    browser.request(view, meanwhile=lambda: first_click.request(view))
    assert browser.entries()["user"] == "ada"
    third_click.request(view)
    assert third_click.entries()["user"] == "ada"


def test_a_request_sent_before_the_new_cookie_arrived_does_not_replace_it(ring, browser):
    browser.set(csrf="x")
    on_its_way = browser.copy()
    browser.request(login())
    assert sets_no_cookie(on_its_way.set(csrf="y"))
    assert sets_no_cookie(on_its_way.request(clear))
    assert (browser.ask(user), browser.entries()["csrf"]) == ("ada", "x")
    ring.advance(flask_store.HANDOVER_SECONDS)
    on_its_way.set(csrf="z")
    assert on_its_way.entries() == {"csrf": "z"}


@pytest.mark.parametrize("entries", [{}, {"cart": "tea"}])
def test_remember_me_in_a_request_on_its_way_does_not_undo_a_logout(browser, entries):
    browser.set(**entries)
    browser.request(login(remember=True))
    on_its_way = browser.copy()
    browser.request(flask_login.logout_user)
    assert sets_no_cookie(on_its_way.request(user))


def test_remember_me_in_a_slow_request_does_not_undo_a_logout(browser):
    browser.request(login(remember=True))
    del browser.cookies["session"]
    browser.set(cart="tea")
    browser.request(user, meanwhile=lambda: browser.request(flask_login.logout_user))
    assert browser.ask(user) is None


# --- failures -------------------------------------------------------------------------------------


@pytest.mark.slow
def test_an_outage_is_an_error_and_logs_no_user_out():
    with Ring(3) as ring:
        app = application(Sessions(ring[0], "flask-sessions"))
        app.register_error_handler(dynamokv.DynamoKVError, lambda _: ("later", 503))
        browser = Browser([app])
        browser.set(user="ada")
        browser.request(login_with_renew, meanwhile=lambda: ring.partition([ring[0]]), status=500)
        for view in (lambda: session.get("user"), write(csrf="x"), clear, renew):
            assert sets_no_cookie(browser.request(view, status=503))
        assert sets_no_cookie(browser.request(lambda: "a page that needs no session"))
        ring.heal()
        assert browser.entries() == {"user": "ada"}


@pytest.mark.parametrize("applied", [True, False])
def test_writes_with_an_unknown_outcome_are_repeated_and_applied_once(
    browser, applied, monkeypatch
):
    compare_and_set, calls = AtomicBucket.compare_and_set, []

    def every_other_answer_is_lost(*arguments, **options):
        calls.append(options)
        if len(calls) % 2 == 0:
            return compare_and_set(*arguments, **options)
        if applied:
            compare_and_set(*arguments, **options)
        raise dynamokv.Indeterminate(2, 1)

    monkeypatch.setattr(AtomicBucket, "compare_and_set", every_other_answer_is_lost)
    browser.set(cart="tea")
    browser.request(lambda: flask.flash("once"))
    browser.request(login())
    assert (browser.ask(user), browser.ask(flask.get_flashed_messages)) == ("ada", ["once"])
    earlier = browser.copy()
    browser.request(clear)
    assert (earlier.entries(), len(calls)) == ({}, 12)


def test_a_repeated_write_does_not_undo_a_logout_in_between(browser, monkeypatch):
    browser.set(user="ada")
    earlier, compare_and_set = browser.copy(), AtomicBucket.compare_and_set

    def logout_and_no_answer(*arguments, **options):
        monkeypatch.undo()
        compare_and_set(*arguments, **options)
        earlier.copy().request(clear)
        raise dynamokv.Indeterminate(2, 1)

    monkeypatch.setattr(AtomicBucket, "compare_and_set", logout_and_no_answer)
    assert sets_no_cookie(browser.set(seen=1))
    assert earlier.entries() == {}


def test_a_slow_write_does_not_send_an_id_that_has_ended_meanwhile(ring, browser, monkeypatch):
    browser.set(user="ada")
    earlier, compare_and_set = browser.copy(), AtomicBucket.compare_and_set

    def logout_before_the_answer(*arguments, **options):
        monkeypatch.undo()
        written = compare_and_set(*arguments, **options)
        earlier.copy().request(clear)
        ring.advance(flask_store.PROMPT_SECONDS)
        return written

    monkeypatch.setattr(AtomicBucket, "compare_and_set", logout_before_the_answer)
    assert sets_no_cookie(browser.set(seen=1))


def test_a_change_of_a_session_needs_no_second_read(browser, monkeypatch):
    browser.set(visits=1)
    read, reads = AtomicBucket.read, []
    monkeypatch.setattr(AtomicBucket, "read", lambda *it: reads.append(it) or read(*it))
    browser.set(visits=2)
    assert len(reads) == 1


def test_the_new_id_is_sent_with_the_error_page_if_a_step_after_the_save_fails(browser):
    browser.set(cart="tea")

    def fail(_, response):
        assert response.status_code == 500

    with flask.request_finished.connected_to(fail):
        browser.request(lambda: (login_with_renew(), flask.flash("once")), status=500)
    assert browser.entries() == {"cart": "tea", "user": "ada", "_flashes": [("message", "once")]}


def test_a_later_format_is_an_error_and_no_empty_session(ring, browser):
    browser.set(user="ada")
    ring[0].atomic(BUCKET).put(browser.id, {"format": 3})
    assert sets_no_cookie(browser.request(write(csrf="x"), status=500))


# --- stored formats -------------------------------------------------------------------------------

OLD = {"user": "ada", "price": Decimal("1.5"), "at": datetime(2026, 1, 1, 0, 0, 0, 7, UTC)}


@pytest.fixture
def old_bucket(ring, browser):
    """The ordinary bucket, with a session of ``browser`` as earlier releases store it."""
    browser.cookies["session"] = secrets.token_urlsafe(32)
    bucket = ring[0].bucket(BUCKET, ttl=LIFETIME_SECONDS)
    bucket.put(browser.id, OLD)
    return bucket


@pytest.mark.slow
def test_a_session_of_format_1_stays_logged_in_with_its_values(ring, browser, old_bucket):
    assert browser.entries() == OLD
    browser.request(write(slow=1), meanwhile=lambda: browser.set(_permanent=True))
    for _ in range(2):
        ring.advance(LIFETIME_SECONDS * 0.6)
        assert browser.entries() == {**OLD, "slow": 1, "_permanent": True}
    assert old_bucket.get(browser.id) == OLD
    browser.request(renew)
    assert browser.entries() == {**OLD, "slow": 1, "_permanent": True}


def test_changes_and_logouts_at_old_instances_hold(browser, old_bucket):
    browser.set(new=1)
    old_bucket.put(browser.id, {"old": 2})
    assert browser.entries() == {"new": 1, "old": 2}
    browser.request(write(new=3), meanwhile=lambda: old_bucket.delete(browser.id))
    assert browser.entries() == {}


@pytest.mark.parametrize("view", [clear, renew])
def test_an_ended_session_does_not_return_from_the_old_bucket(browser, old_bucket, view):
    earlier = browser.copy()
    browser.request(view)
    assert earlier.id not in old_bucket
    old_bucket.put(earlier.id, OLD)  # a slow request at an old instance
    assert earlier.entries() == {}


def test_a_converted_session_needs_no_ordinary_key(ring, browser, old_bucket):
    ring[0].atomic(BUCKET).put(browser.id, {"format": 2, "entries": {"user": ["ada"]}}, ttl=60)
    assert browser.entries() == {"user": "ada"}
    old_bucket.delete(browser.id)
    browser.set(new=1)
    assert browser.entries() == {"user": "ada", "new": 1}


def test_the_new_id_is_sent_although_the_old_bucket_fails(browser, old_bucket, monkeypatch, caplog):
    def fail(*_):
        raise dynamokv.Unavailable(2, 1)

    monkeypatch.setattr(type(old_bucket), "delete", fail)
    earlier = browser.copy()
    browser.request(renew)
    assert (browser.entries(), earlier.entries()) == (OLD, {})
    assert "could not delete" in caplog.text


def test_records_are_written_and_read_as_in_the_golden_file(ring, browser):
    golden = json.loads(GOLDEN.read_text("utf-8"))
    records = ring[0].atomic(BUCKET)
    ring[0].bucket(BUCKET).put("format-1", {"user": "ada"})
    browser.cookies["session"] = "format-1"
    browser.set(pair=(1, b"\xff"))
    assert records.get("format-1") == golden["live, with an id of format 1"]
    browser.request(renew)
    assert records.get("format-1") == {**golden["ended"], "successor": browser.id}
    assert records.get(browser.id) == golden["live"]
    assert browser.entries() == {"user": "ada", "pair": (1, b"\xff")}


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_logouts_beside_other_requests_hold_and_lose_no_entry():
    assert flask_logouts.run(logouts=6, workers=1) == (0, 0)
