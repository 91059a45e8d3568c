"""A transaction whose caller has died, and has left its intents behind."""

from unittest.mock import patch

import pytest

from dynamokv.api.plumbing.held_keys import HeldKeys
from dynamokv.api.transactions import commit
from dynamokv.wire.messages.atomic import Action
from tests.waiting import SECONDS

BEFORE = {"ada": 10, "bob": 5}
AFTER = {"ada": 7, "eve": 8}
"""One key is changed, one deleted and one inserted. ``ada`` is the primary."""


class CallerDied(Exception):
    pass


def abandon_transfer(kv, bank, *, committed):
    """Turn ``BEFORE`` into ``AFTER`` in this bucket, and die just before or after the commit."""
    send = HeldKeys.send

    def send_or_die(keys, name, action, *options, **more):
        if action is Action.COMMIT and not committed:
            raise CallerDied
        return send(keys, name, action, *options, **more)

    def transfer(tx):
        tx[bank].decr("ada", 3)
        tx[bank]["eve"] = tx[bank].pop("bob") + 3

    with (
        patch.object(HeldKeys, "send", send_or_die),
        patch.object(HeldKeys, "finish", side_effect=CallerDied),
        patch.object(commit, "PATIENCE_MS", 1),
        pytest.raises(CallerDied),
    ):
        kv.transact(transfer, timeout=SECONDS)


def balances(bank):
    """The items of a bucket, after a check that none is held: a read would hide that."""
    assert not any(bank.explain(key)["held_by"] for key in BEFORE | AFTER)
    return dict(bank.items())
