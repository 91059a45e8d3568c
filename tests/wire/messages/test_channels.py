"""The records of channels, and the validation of ``Publish``."""

from random import Random

import pytest

from dynamokv import limits
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages import channels
from dynamokv.wire.messages.channels import (
    GAP,
    SUBSCRIBED,
    MessageNumbers,
    Publish,
    decode_message,
    encode_message,
    is_message,
)
from tests.wire.samples import pack, unpack

PUBLISH = Publish(1, 2, 3, [b"\0news"], b"value", 4, 6, 5)


def test_the_bytes_of_records_stay_the_same():
    numbers = b"".join(number.to_bytes(8) for number in (4, 6, 5))
    assert (SUBSCRIBED, GAP, encode_message(PUBLISH)) == (b"\0", b"\1", b"\2" + numbers + b"value")


def test_any_message_is_read_back_and_no_shorter_record_is_one():
    random = Random(0)
    for _ in range(200):
        numbers, value = [random.getrandbits(64) for _ in range(3)], random.randbytes(8)
        record = encode_message(Publish(0, 0, 0, [], value, *numbers))
        assert is_message(record)
        assert decode_message(record) == (*numbers, value)
        assert not is_message(record[: random.randrange(25)])
        assert not is_message(GAP + record)


def test_a_publish_has_a_size_and_no_level():
    assert message_bytes(PUBLISH._replace(value=b"value" * 2)) == message_bytes(PUBLISH) + 5


@pytest.mark.parametrize(
    "change",
    [
        {"names": []},
        {"names": [b"\0a", b"\0b"]},
        {"names": [b"\x80atomic"]},
        {"value": bytes(limits.VALUE_BYTES_MAX + 1)},
    ],
    ids=["no channel", "two channels", "atomic", "too large"],
)
def test_a_malformed_publish_is_refused(change):
    with pytest.raises(ValueError, match=f"Publish.{next(iter(change))}"):
        unpack(pack(PUBLISH._replace(**change)))


def test_numbers_rise_with_the_clock_and_name_the_last_one_of_their_channel(monkeypatch):
    monkeypatch.setattr(channels, "CHANNELS_MAX", 2)
    numbers = MessageNumbers()
    calls = [(b"a", 0.0), (b"b", 0.0), (b"a", 2.0), (b"c", 2.0), (b"b", 2.0)]
    given = [numbers.give(PUBLISH._replace(names=[name]), now)[6:] for name, now in calls]
    assert given == [(1, 0), (2, 0), (2_000_000, 1), (2_000_001, 0), (2_000_002, 0)]


def test_only_the_last_number_of_this_publisher_is_taken_back():
    numbers = MessageNumbers()
    first, second, third = (numbers.give(PUBLISH, 0.0) for _ in range(3))
    for publish in (first, third, second._replace(publisher=9)):
        numbers.take_back(publish)
    assert numbers.give(PUBLISH, 0.0).previous == second.number
