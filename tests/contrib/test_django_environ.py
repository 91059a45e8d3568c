"""The settings of docs/libraries/django.md, with the real django-environ and each form of URL."""

import environ
import pytest
from django.core.exceptions import ImproperlyConfigured

import dynamokv
from dynamokv.limits import PARTITIONS_DEFAULT
from tests.documents import ROOT, python_blocks, run_python
from tests.support.ports import free_addresses

SITE = """
import django, environ
environ.Env.read_env(".env", overwrite=True)
django.setup()
from django.core.cache import cache
cache.set("visits", 7)
"""


def write_through_the_site(folder, url):
    """Set one entry, in a project that has the page's settings, and this URL in its ``.env``."""
    page = (ROOT / "docs" / "libraries" / "django.md").read_text("utf-8")
    plain, with_environ, *_ = python_blocks(page)
    (folder / "settings.py").write_text(plain.code + with_environ.code)
    (folder / ".env").write_text(f"RING_URL={url}\n")
    run = run_python("-c", SITE, cwd=folder, DJANGO_SETTINGS_MODULE="settings")
    assert run.returncode == 0, run.stderr


@pytest.mark.slow
def test_a_directory_holds_the_cache(tmp_path):
    write_through_the_site(tmp_path, f"dynamokv://{tmp_path}/data")
    with dynamokv.join(data_dir=tmp_path / "data", partitions=PARTITIONS_DEFAULT) as kv:
        assert dict(kv.atomic("django").items()) == {":1:visits": 7}


@pytest.mark.slow
@pytest.mark.parametrize(
    "url",
    [
        "dynamokv://{folder}/data?seeds={down},{up}&secret_file={folder}/secret",
        "dynamokv://{down},{up}?secret_file={folder}/secret&request_timeout=30",
    ],
    ids=["seeds", "hosts"],
)
def test_all_addresses_and_the_secret_reach_the_cache(tmp_path, url):
    secret = tmp_path / "secret"
    secret.touch(mode=0o600)
    secret.write_text(dynamokv.new_secret())
    with dynamokv.join(secret_file=secret, engine="memory") as kv:
        (down,) = free_addresses(1)
        write_through_the_site(tmp_path, url.format(folder=tmp_path, down=down, up=kv.address))
        assert dict(kv.atomic("django").items()) == {":1:visits": 7}


def test_env_cache_fails_as_the_page_warns(monkeypatch):
    monkeypatch.setenv("CACHE_URL", "dynamokv:///ring?cluster=shop")
    with pytest.raises(ImproperlyConfigured, match="dynamokv"):
        environ.Env().cache()
    monkeypatch.setitem(environ.Env.CACHE_SCHEMES, "dynamokv", "backend")
    parsed = environ.Env().cache()
    assert (parsed["LOCATION"], parsed["OPTIONS"]) == ("", {"CLUSTER": "shop"})
