"""A member tells a removal from a set by its bytes."""

from dynamokv.api.sets import stored
from dynamokv.causality.add_wins_set import SetState
from dynamokv.causality.vector_clock import Dot, Version
from dynamokv.records.set_values import is_removal


def test_only_a_set_without_a_new_add_is_a_removal():
    added = stored.encode(SetState({}, {}, []).adding(b"\n" * stored.ID_BYTES, [b"a", b"b"]))
    read = stored.decode(Version(Dot(bytes(8), 5), added))
    assert is_removal(stored.encode(read.without({b"a"})))
    assert is_removal(stored.encode(read.without({b"a", b"b"})))
    assert not is_removal(added)
    assert not is_removal(stored.encode(read.adding(bytes(stored.ID_BYTES), [b"c"])))
    assert not is_removal(b"an ordinary value")
