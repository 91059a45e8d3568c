"""Atoms of which CBOR alone would lose something come back whole, and older readers read them."""

import sys
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from decimal import Decimal, localcontext
from zoneinfo import ZoneInfo

import cbor2
import pytest
from dateutil import tz

from dynamokv import limits
from dynamokv.api.serializers.values import CBOR, decode_value, encode_value
from dynamokv.errors import SerializationError, ValueTooLarge
from dynamokv.testing import Ring
from tests.support.upgraded import founded_earlier

BERLIN = ZoneInfo("Europe/Berlin")
MORNING = datetime(2027, 3, 22, 9, tzinfo=BERLIN)
REPEATED = datetime(2027, 10, 31, 2, 30, tzinfo=BERLIN)
SKIPPED = datetime(2027, 3, 28, 2, 30, tzinfo=BERLIN)

DETAILED = [
    MORNING, MORNING.replace(fold=1), REPEATED, REPEATED.replace(fold=1), SKIPPED,
    SKIPPED.replace(fold=1), MORNING.astimezone(ZoneInfo("UTC")),
    datetime.min.replace(tzinfo=BERLIN),
    datetime.max.replace(tzinfo=ZoneInfo("America/New_York")),
    Decimal("Infinity"), Decimal("-Infinity"), Decimal("-0.00"),
]  # fmt: skip

WRAPPERS = [
    lambda it: it,
    lambda it: {it: (it, [it]), "float": float("inf")},
    lambda it: [{(1, it)}, {frozenset({it})}],
    lambda it: [[it] * 100] * 2,
]


def read_back(value):
    return decode_value(encode_value(value, CBOR), CBOR)


@pytest.mark.parametrize("atom", DETAILED, ids=str)
def test_an_atom_comes_back_with_its_detail(atom):
    """A zone became an offset, the repeated hour was refused, and Infinity became a float."""
    for wrap in WRAPPERS:
        assert repr(read_back(wrap(atom))) == repr(wrap(atom))


@pytest.mark.parametrize("atom", DETAILED, ids=str)
def test_a_reader_without_details_gets_plain_cbor_and_the_shape(atom):
    """It decodes the item at the start, and takes the shape from the end."""
    value = [(atom,), [atom]]
    stored = encode_value(value, CBOR)
    assert stored.startswith(cbor2.dumps(value))
    assert stored.endswith(bytes.fromhex("000a 00000002 ff8e1d6ac35b97f1"))


def test_bytes_that_look_like_details_are_only_bytes():
    stored = encode_value(MORNING, CBOR)
    for end in range(len(stored) + 1):
        for value in ([stored[:end]], (stored[:end],), [MORNING.astimezone(UTC), stored[:end]]):
            assert repr(read_back(value)) == repr(value)


def test_a_time_keeps_its_instant_if_the_rules_of_its_zone_have_changed():
    stored = encode_value(MORNING, CBOR).replace(b"+01:00", b"+03:00")
    assert repr(decode_value(stored, CBOR)) == repr(MORNING.replace(hour=7))


def test_a_reader_that_lacks_the_zone_is_told_where_to_get_it():
    stored = encode_value([MORNING], CBOR).replace(b"Berlin", b"Narnia")
    with pytest.raises(SerializationError, match=r"Europe/Narnia.*tzdata"):
        decode_value(stored, CBOR)


@pytest.mark.parametrize("moment", [MORNING, REPEATED, REPEATED.replace(fold=1)], ids=str)
def test_a_named_zone_of_another_library_comes_back_as_a_zoneinfo(moment):
    assert repr(read_back(moment.replace(tzinfo=tz.gettz("Europe/Berlin")))) == repr(moment)


@pytest.mark.parametrize("zone", [UTC, timezone(timedelta(hours=2)), tz.UTC, tz.tzoffset("", 60)])
def test_a_fixed_offset_needs_no_detail(zone):
    moment = MORNING.replace(tzinfo=zone)
    assert encode_value(moment, CBOR)[:-8] == cbor2.dumps(moment)


def test_a_zone_whose_clocks_change_is_refused_without_a_name():
    with pytest.raises(SerializationError, match="astimezone"):
        encode_value(MORNING.replace(tzinfo=tz.tzstr("CET-1CEST")), CBOR)


class OffsetOfZone(tzinfo):
    """Like pytz, which has an object for each offset of a zone."""

    zone = "Europe/Berlin"

    def __init__(self, hours):
        self.offset = timedelta(hours=hours)

    def utcoffset(self, moment):
        return moment and self.offset


@pytest.mark.parametrize("container", [set, dict.fromkeys])
@pytest.mark.parametrize(
    "moments",
    [
        [REPEATED, REPEATED.astimezone(UTC)],
        [REPEATED.replace(tzinfo=OffsetOfZone(hours)) for hours in (1, 2)],
    ],
)
def test_members_that_a_reader_would_merge_are_refused(container, moments):
    assert len(container(moments)) == 2
    assert [it.timestamp() for it in read_back(moments)] == [it.timestamp() for it in moments]
    with pytest.raises(SerializationError, match="would be equal"):
        encode_value(container(moments), CBOR)


@pytest.mark.parametrize("digits", [1233, 1234, 4300, 4301, 50_000])
@pytest.mark.parametrize("form", ["{}", "-0.{}", "{}00E+999999"])
def test_a_long_decimal_that_any_release_has_stored_is_read(digits, form):
    """With cbor2 6.4, the key and the listing of its bucket could never be read."""
    number = Decimal(form.format(("1234567" * digits)[:digits]))
    stored = encode_value(number, CBOR)
    assert stored[:-8] == cbor2.dumps(number)
    assert sys.get_int_max_str_digits() == 4300
    with localcontext(prec=3, Emax=5):
        for data in (stored, stored[:-8]):
            assert decode_value(data, CBOR).as_tuple() == number.as_tuple()


@pytest.mark.parametrize(
    "text", ["1E+999999999999999999", "1E-1999999999999999997", "0E-50", "0E+9"]
)
def test_a_decimal_keeps_any_exponent(text):
    assert str(read_back(Decimal(text))) == text


@pytest.mark.parametrize(
    "parts", [5, [1], [0, 1.5], ["F", 0], [2**63, 1], [2**99, 1], {0: 1, 1: 2}]
)
def test_a_malformed_decimal_is_refused(parts):
    with pytest.raises(SerializationError):
        decode_value(cbor2.dumps(cbor2.CBORTag(4, parts)), CBOR)


def test_no_put_is_refused_for_its_details_until_the_upgrade_is_finished():
    unnamed = MORNING.replace(tzinfo=tz.tzstr("CET-1CEST"))
    padding = limits.VALUE_BYTES_MAX - len(encode_value([MORNING.astimezone(UTC), b""], CBOR)) - 12
    values = {"unnamed": unnamed, "full": [MORNING, bytes(padding)]}
    with founded_earlier(), Ring(1, partitions=4) as ring:
        for bucket in (ring[0].bucket("b", resolver="latest"), ring.client().atomic()):
            bucket.batch_put(values)
            bucket.put("named", MORNING)
            bucket.put("put", unnamed)
            bucket.update("put", lambda it: [it, unnamed])
            assert bucket.batch_get([*values, "put"]) == values | {"put": [unnamed] * 2}
            assert bucket["named"].tzinfo is BERLIN
        assert ring[0].cached(ttl=5, name="now")(lambda: unnamed)() == unnamed
        sets = ring[0].sets("s")
        sets.add("times", unnamed)
        assert sets.contains("times", unnamed)
        sets.discard("times", unnamed)
        assert not sets.contains("times", unnamed)
    with Ring(1, partitions=4) as ring:
        with pytest.raises(SerializationError, match="astimezone"):
            ring[0].put("unnamed", unnamed)
        with pytest.raises(SerializationError, match="astimezone"):
            ring[0].sets("s").add("times", unnamed)
        with pytest.raises(ValueTooLarge):
            ring[0].put("full", values["full"])
