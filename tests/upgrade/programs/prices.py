"""A cached function whose source of truth is a file, so that all processes see one price."""

from pathlib import Path

from tests.upgrade.programs.contents import HOUR


def price(file):
    return Path(file).read_text("utf-8")


def cached_price(store):
    return store.cached(ttl=HOUR)(price)
