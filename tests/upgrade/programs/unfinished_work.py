"""Work that a ring has begun and not finished when it stops."""

import sys
from contextlib import suppress
from unittest.mock import patch

from tests.upgrade.programs.contents import HOUR, SECONDS

BEFORE = {"ada": 10, "bob": 5}
AFTER = {"ada": 7, "eve": 8}
"""One key is changed, one deleted and one inserted. ``ada`` is the primary."""


class CallerDied(Exception):
    pass


def _module(name, having):
    """The loaded module of dynamokv with this name. Its package differs between the releases."""
    modules = [it for path, it in [*sys.modules.items()] if path.endswith(f".{name}")]
    (found,) = {it for it in modules if having in vars(it)}
    return found


def abandon_transfer(kv, bucket, *, committed):
    """Turn ``BEFORE`` into ``AFTER``, and die just before or after the commit."""
    bank = kv.atomic(bucket)
    kv.transact(lambda tx: [tx[bank].put(*it) for it in BEFORE.items()], timeout=SECONDS)
    held_keys = _module("held_keys", "HeldKeys").HeldKeys
    send = held_keys.send

    def send_or_die(keys, name, action, *options, **more):
        if action.name == "COMMIT" and not committed:
            raise CallerDied
        return send(keys, name, action, *options, **more)

    def transfer(tx):
        tx[bank].decr("ada", 3)
        tx[bank]["eve"] = tx[bank].pop("bob") + 3

    with (
        patch.object(held_keys, "send", send_or_die),
        patch.object(held_keys, "finish", side_effect=CallerDied),
        patch.object(_module("commit", "PATIENCE_MS"), "PATIENCE_MS", 1),
        suppress(CallerDied),
    ):
        kv.transact(transfer, timeout=SECONDS)
    assert bank.explain("ada")["held_by"]


def pages(kv, edition, count=20):
    """The editions of some cached pages. Those that are not cached yet get this one."""
    page = kv.cached(ttl=HOUR, name="page")(lambda _number: edition)
    return [page(number) for number in range(count)]


def clear_pages_by_a_mark(kv):
    """As a large cache is cleared: a mark hides the keys, and the members delete them later."""
    with patch("dynamokv.api.large.clearing.SMALL_KEYS", 0):
        kv.cached(ttl=HOUR, name="page")(lambda _number: None).invalidate_all()
