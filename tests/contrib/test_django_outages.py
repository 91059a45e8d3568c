"""Django's cache and simulated rings: sessions in an outage, and the stores that tests keep."""

import pytest
from django.contrib.sessions.backends.cache import KEY_PREFIX

import dynamokv
from dynamokv.contrib.django import DjangoRedisCache, DynamoCache
from dynamokv.contrib.django.sources import Lent
from dynamokv.testing import Ring

SESSION = KEY_PREFIX + "abc"


@pytest.mark.parametrize("kind", [DynamoCache, DjangoRedisCache])
@pytest.mark.parametrize("logs_out", [True, False])
def test_a_session_whose_existence_was_unknown_is_saved_only_if_it_exists(kind, logs_out):
    """Django asks whether ``get`` is None before it saves. An outage passed for a yes, so a request
    that saved as the network returned undid a logout."""
    with Ring(3, partitions=8, request_timeout=1) as ring:
        slow, other = (kind("", {"OPTIONS": {"store": it}}) for it in ring.nodes[:2])
        slow.add(SESSION, {"user": "ada"})
        ring.partition([ring[0]])
        ring.advance(2)
        if logs_out:
            other.delete(SESSION)
        assert slow.get(SESSION) is not None
        ring.heal()
        if logs_out:
            with pytest.raises(dynamokv.QuorumError):
                slow.set(SESSION, {"user": "ada", "seen": 1})
            assert other.get(SESSION) is None
        else:
            slow.set(SESSION, {"user": "ada", "seen": 1})
            assert other.get(SESSION) == {"user": "ada", "seen": 1}


def test_tests_keep_only_a_simulated_store(node):
    """A bucket or a blocking view passed for simulated, so ``cache.clear()`` hit the live ring."""
    with Ring(1, partitions=8) as ring:
        simulated = ring[0], ring[0].bucket("site"), ring.client()
        assert all(Lent(it, live_in_tests=False)._live_in_tests for it in simulated)
    assert not any(
        Lent(it, live_in_tests=False)._live_in_tests for it in (node, node.bucket("site"))
    )
