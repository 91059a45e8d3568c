"""Which atomic keys the ring may evict."""

from dynamokv.api.atomic.calls import ask
from dynamokv.records import evictable
from dynamokv.wire.messages.atomic import Action
from tests.support.handles import scope_of


def marked_keys(kv, name):
    """The keys of an atomic bucket that have a mark."""
    bucket = kv.atomic(name)
    found = {key: kv._run(ask(scope_of(bucket), key, None, Action.READ)) for key in bucket}
    return {key for key, done in found.items() if done.content[:1] in evictable.KINDS}
