"""A web shop's logins: Flask under gunicorn, whose workers share one member of the ring."""

import os
from datetime import timedelta

import flask

import dynamokv
from dynamokv.contrib.flask import Sessions

kv = dynamokv.join(shared=True)  # reads DYNAMOKV_ADDRESS, _SEEDS and _DATA_DIR

app = flask.Flask(__name__)
# With login_keys, a login gives a new id.
app.session_interface = Sessions(kv, bucket="shop-sessions", login_keys=["name"])
app.permanent_session_lifetime = timedelta(minutes=30)


@app.post("/login/<name>")
def login(name: str) -> str:
    flask.session.permanent = True
    flask.session["name"] = name
    flask.session["visits"] = 0
    return "welcome"


@app.get("/")
def show() -> dict[str, str | int]:
    """Who is logged in, and how many pages they have seen."""
    if "name" not in flask.session:
        flask.abort(401)
    flask.session["visits"] += 1
    return {**flask.session, "worker": os.getpid()}


@app.post("/logout")
def logout() -> str:
    flask.session.clear()
    return "good bye"
