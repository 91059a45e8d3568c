"""``rewrite`` of an ordinary bucket loses nothing while members of the previous release run."""

import pytest

from tests.upgrade.load import PATIENT
from tests.upgrade.programs import rewrites
from tests.upgrade.releases import RemoteError
from tests.upgrade.rings import Ring

pytestmark = pytest.mark.program

OLD = {f"user {it}": {"name": str(it), "later": True} for it in range(12)}
NEW = {key: it | {"plan": "free"} for key, it in OLD.items()}


def stored(member):
    """All siblings of each key, and whether it expires."""
    found = {key: member.bucket("users").read(key, consistency="all") for key in OLD}
    return {key: (it.values, bool(it.ttl)) for key, it in found.items()}


def test_a_rewrite_is_refused_by_an_old_coordinator_and_kept_by_an_old_replica(old, new, tmp_path):
    ring = Ring(tmp_path, **PATIENT).found(old, 2)
    for key, value in OLD.items():
        ring.members[0].bucket("users").put(key, value, ttl=3600, consistency="all")
    with pytest.raises(RemoteError, match="UpgradeRequired"):
        new.connect(ring.seeds, **PATIENT).run(rewrites.rewrite)
    assert stored(ring.members[0]) == {key: ([it], True) for key, it in OLD.items()}

    ring.stop(1)
    ring.start(new, 1)
    ring.settle()
    assert ring.members[1].run(rewrites.rewrite) == len(OLD)
    assert stored(ring.members[0]) == {key: ([it], True) for key, it in NEW.items()}
    ring.members[0].bucket("users").put("user 0", "later")
    assert ring.members[1].bucket("users").get("user 0") == "later"
