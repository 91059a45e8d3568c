"""Server-side sessions for Flask (the extra ``flask``). The manual is ``docs/libraries/flask.md``.

::

    kv = dynamokv.join(shared=True, data_dir="ring")
    app.session_interface = Sessions(kv, bucket="shop-sessions")

This module handles cookies, headers and value types, exactly as Flask's own sessions do.
``flask_store.py`` decides what happens when requests of one browser overlap. From there come the
``Record``, which is what the ring held under the id when the request began, and the ``Edit``, which
has the encoded entries before and after the request.

- The cookie has a random id only, and an id that the browser made up is never adopted.
- The bucket has no default. Two applications with one bucket would accept each other's logins.
- ``clear()``, ``renew()`` and a change of user give a new id. An id from before a login may be
  known to an attacker (session fixation).
- A session that cannot be read raises the error when it is used. It never looks empty, because the
  application would then replace the cookie, and the user would be permanently logged out.
"""

from __future__ import annotations

import copy
import inspect
from collections.abc import Iterable
from typing import Any, Final, NoReturn

from flask import Flask, Request, Response
from flask.sessions import (
    SecureCookieSession,
    SessionInterface,
    SessionMixin,
    session_json_serializer,
)

from dynamokv import errors
from dynamokv.api.blocking import BlockingStore
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.serializers.values import check_text
from dynamokv.contrib import boot
from dynamokv.contrib.flask_store import Edit, Entries, Record, SessionStore
from dynamokv.util.interrupts import raise_interrupt

FLASK_LOGIN_USER: Final = "_user_id"
FLASK_LOGIN_FRESH: Final = "_fresh"
FLASK_LOGIN_BROWSER: Final = "_id"
"""Flask-Login's entries in a session: the user, whether that user gave a password, and a hash of
the browser. ``login_user`` sets all three, and a "remember me" cookie only the first two."""


class Session(SecureCookieSession):
    """The session of one request: a dict, like Flask's own, with ``renew()``.

    Attributes:
        id: the session id, which the cookie holds. It is empty until a new session is saved.
    """

    def __init__(self, id: str, found: dict[str, Any]) -> None:
        super().__init__(found)
        self.id = id
        self.new = not id
        self._record = Record(id)
        # The entries as they were read, decoded and encoded again. At the end of the request, a
        # value is unchanged if its encoding still equals this one.
        self._unchanged: Entries = {}
        self._renewed = self._cleared = False  # ``renew()`` or ``clear()`` was called
        self._failed = False  # a save has raised, and is not tried again
        # ``_just_ended``: another request has ended the id in the cookie, and its response may
        # still be on its way. ``_replaced``: that other request has also given the session a new
        # id.
        self._just_ended = self._replaced = False

    def renew(self) -> None:
        """Give the session a new id when the request ends. Call this at each login."""
        self._renewed = self.modified = self.accessed = True

    def clear(self) -> None:
        """Remove all entries, and invalidate the id. Entries set afterwards get a new id."""
        super().clear()
        self._cleared = True
        self.renew()

    def __setitem__(self, name: str, value: Any) -> None:
        """Set an entry. Flask-Login's ``login_user`` and ``confirm_login`` are recognised here."""
        becomes_fresh = name == FLASK_LOGIN_FRESH and value and not self.get(FLASK_LOGIN_FRESH)
        if name == FLASK_LOGIN_USER or becomes_fresh:
            self.renew()
        super().__setitem__(name, value)


class _UnreadSession(SessionMixin):
    """A placeholder for a session that could not be read. Each use raises the read's error, so
    pages that need no session keep working, and the application's error handlers see the error."""

    def __init__(self, error: errors.DynamoKVError) -> None:
        self._error = error

    def _fail(self, *_: Any) -> NoReturn:
        raise self._error

    __getitem__ = __setitem__ = __delitem__ = __iter__ = __len__ = renew = _fail


class Sessions(SessionInterface):
    """Keeps the sessions of an application in a ring. Assign it to ``app.session_interface``.

    Each request saves only the entries that it changed, by compare-and-set. Suppose that a second
    request of the same browser finishes while a slow request runs. If the second request:

    - changes other entries, both changes are kept;
    - changes the same entry, the request that ends last wins (flashed messages are merged);
    - removes an entry that the slow request changes, the entry stays removed;
    - calls ``clear()``, or logs out and leaves no entry, the slow request saves nothing;
    - changes the id in another way, the slow request's changes are saved under the new id, except
      in entries that have changed meanwhile. The slow request's sender never learns the new id;
    - removes the last entry, what the slow request added begins a new session.

    A logout holds even if another request changes the id meanwhile. A request with an old id sees
    an empty session. For five seconds after a session id rotation, such a request's session is
    saved only on an explicit login, so that its response does not overwrite the new cookie.

    Concurrent logins, or requests without a cookie, each start a session. If responses arrive out
    of order, the browser may keep an invalid id, and the user has to log in again.

    A session also stores values that only dynamokv can serialize, such as a ``set``. An invalidated
    id leaves a small record for ``PERMANENT_SESSION_LIFETIME``.

    A request with a cookie costs one read. Changing the session adds a write. Refreshing a
    permanent session adds a read, and at most one write a second. A write may need another read.

    Args:
        kv: a blocking handle, such as a ``Node`` or a ``Client``. A member from ``from_url``
            starts in the background.
        bucket: the name of the atomic bucket that holds the sessions. It is required. A session is
            valid in every application that names its bucket, whatever their ``SECRET_KEY``.
        login_keys: entries that identify the logged-in user. When one of these entries is set,
            changed or removed, the session gets a new id. Flask-Login's entry always counts.

    Raises:
        UsageError: ``kv`` is an asyncio handle, ``bucket`` is missing, or ``login_keys`` is a
            single string.
    """

    serializer = session_json_serializer
    """Flask's own serializer. Tags that an application registers with it apply here too."""

    def __init__(
        self, kv: BlockingStore, bucket: str | None = None, *, login_keys: Iterable[str] = ()
    ) -> None:
        if inspect.iscoroutinefunction(getattr(type(kv), "get", None)):
            raise errors.UsageError(
                "Flask cannot await an asyncio handle: give Sessions the result of "
                "dynamokv.join() or dynamokv.connect()"
            )
        if not bucket:
            raise errors.UsageError(
                "Sessions needs a bucket, because applications with the same one accept each "
                "other's logins: pass a name of this application's own, such as "
                "bucket='shop-sessions'. Sessions that were stored without a name stay valid with "
                "bucket='flask-sessions'"
            )
        if isinstance(login_keys, str):
            raise errors.UsageError(f"login_keys must be a list: write [{login_keys!r}]")
        # If the handle is a shared member that is not open yet, this may start it in the
        # background.
        boot.start(kv)
        self._kv = kv
        self._bucket = bucket
        self._login_keys = (FLASK_LOGIN_USER, *login_keys)

    def open_session(self, app: Flask, request: Request) -> SessionMixin:
        """The session that the browser's cookie names, or a new one."""
        id = request.cookies.get(self.get_cookie_name(app))
        if not id:
            return Session("", {})
        try:
            record = self._store(app).read(id)
        except errors.DynamoKVError as error:
            return _UnreadSession(error)
        values = {name: self._decode(stored) for name, stored in record.entries.items()}
        session = Session(id if values else "", values)
        session._record = record
        session._unchanged = {name: self._encode(value) for name, value in values.items()}
        session._just_ended = record.just_ended
        session._replaced = record.just_ended and bool(record.successor)
        return session

    def save_session(self, app: Flask, session: SessionMixin, response: Response) -> None:
        """Save what the request has changed, and set or delete the cookie.

        Raises:
            DynamoKVError: the ring did not confirm the change. The cookie is left as it is.
        """
        # Flask before 3.1.3 passes None if open_session has raised.
        if getattr(session, "accessed", False):
            response.vary.add("Cookie")
        # After an error here, Flask calls this method again, for its error page. That second call
        # must not wait for the ring again.
        if not isinstance(session, Session) or session._failed:
            return
        session._failed = True
        id = self._save(app, session)
        session._failed = False
        if id is None:
            return
        name = self.get_cookie_name(app)
        attributes = self._cookie_attributes(app)
        if id:
            expires = self.get_expiration_time(app, session)
            response.set_cookie(name, id, expires=expires, **attributes)
        else:
            response.delete_cookie(name, **attributes)
        response.vary.add("Cookie")

    def _save(self, app: Flask, session: Session) -> str | None:
        """Returns the id for the cookie, ``""`` to delete the cookie, or None to leave it alone."""
        encoded = {str(name): self._encode(value) for name, value in session.items()}
        edit = self._edit(session, encoded)
        is_cookie_due = self.should_set_cookie(app, session) if session else session.modified
        if not is_cookie_due and edit.after == edit.before:
            return None
        if session._just_ended and edit.remembered:
            return None  # this request was sent before a logout deleted the "remember me" cookie
        if session._replaced and not (edit.renewed and edit.after):
            return None  # a cookie from here would replace the newer one
        if session.id:
            id = self._store(app).save(session._record, edit)
        else:
            id = self._store(app).create(edit.after) if edit.after else ""
        # If a later step of the request fails, Flask saves the session a second time.
        session._record = Record(id or "", entries=edit.after)
        session._unchanged = encoded
        session._renewed = session._cleared = False
        session._replaced = id is None
        session.id = id or ""
        return id

    def _edit(self, session: Session, encoded: Entries) -> Edit:
        """What the request did. Comparing encoded values also finds changes inside of a value."""
        before = session._record.entries
        after = {
            name: before[name] if session._unchanged.get(name) == value else value
            for name, value in encoded.items()
        }
        other_user = any(before.get(name) != after.get(name) for name in self._login_keys)
        # Whether a "remember me" cookie has logged the user in, without any act of that user.
        remembered = (
            after.get(FLASK_LOGIN_FRESH) == self._encode(False)
            and FLASK_LOGIN_USER in after.keys() - before.keys()
            and after.get(FLASK_LOGIN_BROWSER) == before.get(FLASK_LOGIN_BROWSER)
        )
        renewed = session._renewed or other_user
        return Edit(before, after, renewed=renewed, cleared=session._cleared, remembered=remembered)

    def _encode(self, value: Any) -> str | list[Any]:
        """Encode a value as Flask's tagged JSON. A value that Flask cannot encode, such as a set,
        is returned in a list of one item, and dynamokv's serializer encodes it later."""
        # This raises ``ValueTooLarge`` for a value whose JSON would be too large to store.
        check_text(value, Internals(self._kv).scope.serializer)
        try:
            return self.serializer.dumps(value)
        except TypeError as error:
            raise_interrupt(error)  # raises it again if it came from a signal handler
            return [copy.deepcopy(value)]

    def _decode(self, stored: str | list[Any]) -> Any:
        if isinstance(stored, str):
            return self.serializer.loads(stored)
        return copy.deepcopy(stored[0])

    def _store(self, app: Flask) -> SessionStore:
        return SessionStore(self._kv, self._bucket, app.permanent_session_lifetime.total_seconds())

    def _cookie_attributes(self, app: Flask) -> dict[str, Any]:
        attributes = {
            "domain": self.get_cookie_domain(app),
            "path": self.get_cookie_path(app),
            "secure": self.get_cookie_secure(app),
            "samesite": self.get_cookie_samesite(app),
            "httponly": self.get_cookie_httponly(app),
        }
        if hasattr(self, "get_cookie_partitioned"):  # since Flask 3.1
            attributes["partitioned"] = self.get_cookie_partitioned(app)
        return attributes
