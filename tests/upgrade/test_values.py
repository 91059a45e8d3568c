"""The previous release reads a value with details as it would have read its own."""

from datetime import datetime
from decimal import Decimal
from zoneinfo import ZoneInfo

from dynamokv.api.serializers.values import CBOR, encode_value
from tests.upgrade.cases import releases
from tests.upgrade.releases import PREVIOUS

READ = """
import sys
from dynamokv.api.serializers.values import CBOR, decode_value
moment, (limit, [zero]), keyed = decode_value(bytes.fromhex(sys.argv[1]), CBOR)
print(moment.isoformat(), repr(limit), zero, keyed == {moment: (1,)})
"""


@releases([PREVIOUS], always=[PREVIOUS])
def test_the_previous_release_reads_a_value_without_its_details(old):
    moment = datetime(2027, 10, 31, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    value = [moment, (Decimal("Infinity"), [Decimal("-0.0")]), {moment: (1,)}]
    done = old.python("-c", READ, encode_value(value, CBOR).hex())
    assert done.stdout.split() == ["2027-10-31T02:30:00+01:00", "inf", "0.0", "True"], done.stderr
