"""Two small sites with logins, whose settings and commands are taken from the recipes.

``/login/NAME`` logs in, ``/`` answers with the user's name, ``/visit`` also stores a visit, and
``/ready`` is the health check.
"""

import os
import re
import sys
from pathlib import Path

from tests.documents import ROOT, clean_environment

PAGES = "".join(
    (ROOT / it).read_text("utf-8") for it in ("README.md", "docs/operate/deployment.md")
)
RECIPE = dict(re.findall(r"<!-- recipe: (.+?) -->\n```\w+\n(.+?)```", PAGES, re.S))
# The README gives this recipe in words, as options to append to the URL of fixed hosts.
_OPTIONS = re.search(r"`(&remove_after=.+?)`", PAGES)[1]
RECIPE["replaced hosts"] = RECIPE["hosts"].replace("'\n", f"{_OPTIONS}'\n")

DJANGO_SETTINGS = f"""
SECRET_KEY, ALLOWED_HOSTS, ROOT_URLCONF = "of a test", ["*"], "app"
DEBUG_PROPAGATE_EXCEPTIONS = True
INSTALLED_APPS = ["django.contrib.sessions"]
MIDDLEWARE = ["django.contrib.sessions.middleware.SessionMiddleware"]
{RECIPE["Django"]}"""

DJANGO = """
from django.core.wsgi import get_wsgi_application

app = get_wsgi_application()

from django.core.cache import cache
from django.http import HttpResponse
from django.urls import path

def login(request, name):
    request.session.update({"name": name, "visits": 0})
    return HttpResponse(name)

def visit(request):
    request.session["visits"] += 1
    return HttpResponse(request.session["name"])

urlpatterns = [
    path("login/<name>", login),
    path("visit", visit),
    path("", lambda request: HttpResponse(request.session["name"])),
    path("ready", lambda request: HttpResponse(cache.get("ready", "ready"))),
]
"""

FLASK = f"""
import secrets
from flask import Flask, request
from flask_caching import Cache

app = Flask(__name__)
{RECIPE["Flask-Caching"]}
cache = Cache(app)

@app.get("/login/<name>")
def login(name):
    token = secrets.token_hex()
    assert cache.set(token, name, timeout=3600)
    return name, {{"Set-Cookie": f"token={{token}}"}}

@app.get("/visit")
def visit():
    assert cache.set(request.cookies["token"], who(), timeout=3600)
    return who()

@app.get("/")
def who():
    return cache.get(request.cookies["token"]) or ("logged out", 403)

@app.get("/ready")
def ready():
    return cache.get("ready") or "ready"
"""

SITES = {
    "Django": {"app.py": DJANGO, "settings.py": DJANGO_SETTINGS},
    "Flask-Caching": {"app.py": FLASK},
}


def write(site, folder):
    for name, code in SITES[site].items():
        (folder / name).write_text(code, "utf-8")


def environment():
    """In which ``python`` is this interpreter, and no variable is a setting of dynamokv."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    settings = {"PATH": path, "DJANGO_SETTINGS_MODULE": "settings", "PYTHONWARNINGS": ""}
    return clean_environment() | settings
