"""A cached function whose result finds no room answers without waiting."""

import pytest

import dynamokv
from dynamokv.api.cached.claims import ResultClaim
from dynamokv.api.plumbing.replies import error_of, lacks_room
from dynamokv.testing import Ring
from dynamokv.wire.messages import NO_ROOM, Failed, FailedCode

REFUSALS = [
    error_of(Failed.because(0, code, "", NO_ROOM))
    for code in (FailedCode.OVERLOADED, FailedCode.INDETERMINATE)
]


def test_the_refusal_of_a_full_member_is_recognised():
    def fill(pages):
        for number in range(1000):
            pages.put(f"{number}", bytes(100_000))

    with dynamokv.join(memory_bytes_max="1MiB") as kv, pytest.raises(dynamokv.DynamoKVError) as it:
        fill(kv.atomic("pages"))
    assert lacks_room(it.value)


def test_a_full_queue_is_no_lack_of_room():
    assert not lacks_room(dynamokv.Overloaded("the queue is full"))


@pytest.mark.sampled
@pytest.mark.parametrize("error", REFUSALS)
@pytest.mark.parametrize("bytes_min", [1, 100], ids=["claim", "result"])
def test_no_caller_waits_for_room(monkeypatch, error, bytes_min):
    """A refused claim was tried again for ``lock_ttl``, and a refused result kept its claim."""
    write = ResultClaim._write

    def refusing(self, content, *options):
        if len(content) >= bytes_min:
            raise error
        return write(self, content, *options)

    monkeypatch.setattr(ResultClaim, "_write", refusing)
    with Ring(3) as ring:
        began = ring.seconds
        for kv in ring:
            assert kv.cached(name="f")(lambda: "x" * 100)() == "x" * 100
        assert ring.seconds - began < 1
