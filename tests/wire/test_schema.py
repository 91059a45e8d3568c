"""The closed schema: each message passes as it is, and no field of it takes anything else."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, get_args

import pytest

from dynamokv import limits
from dynamokv.records.keys import LEASE_BUCKET, atomic_name, name_of, row_key
from dynamokv.wire import messages as m
from dynamokv.wire import schema
from dynamokv.wire.generated import check_all
from dynamokv.wire.messages import Message, pages
from dynamokv.wire.messages.atomic import ANY_VERSION, NO_TOKEN, Action, encode_call
from dynamokv.wire.messages.clears import ClearRequest
from dynamokv.wire.messages.loans import LoanRequest
from dynamokv.wire.messages.probes import BOOT_MS_MAX, COUNTER_MAX
from dynamokv.wire.messages.regions import Relay, RelayAccept
from dynamokv.wire.messages.submissions import SubmittedAccept
from dynamokv.wire.schema import TAG_OF, Trait, having
from tests.wire.samples import (
    BALLOT,
    CALL,
    MESSAGES,
    MODEST,
    NAMES,
    ROWS,
    U64,
    fields_of,
    pack_body,
    unpack,
)

REFUSED = r"message|schema|field|number|length|CBOR"
BY_NAME = {type(message).__name__: message for message in MESSAGES}


def deliver(fields: list[Any]) -> Message:
    """What a receiver makes of a message with these fields."""
    (message,) = unpack(pack_body([fields]))
    return message


def refuse(fields: list[Any]) -> None:
    """In a frame, and also where the codec would let more through, as large integers."""
    with pytest.raises(ValueError, match=REFUSED):
        deliver(fields)
    with pytest.raises(ValueError, match=REFUSED):
        check_all([list(fields)])


@pytest.mark.sampled
@pytest.mark.unmeasured
@pytest.mark.parametrize("message", MESSAGES + MODEST, ids=lambda message: type(message).__name__)
def test_round_trip(message: Message) -> None:
    received = deliver(fields_of(message))
    assert received == message
    assert type(received) is type(message)


def test_every_message_is_tried() -> None:
    assert sorted(TAG_OF[type(message)] for message in MESSAGES) == sorted(TAG_OF.values())
    assert len(BY_NAME) == len(TAG_OF)


# --- wrong types ----------------------------------------------------------------------------------

ANYTHING: tuple[Any, ...] = (
    None, True, False, 0, 1, -1, U64, -U64, 1.0, 0.0, float("nan"), "", "1", b"", b"1",
    [], [0], [[]], [None], {}, {"a": 1}, [b"1"], ["1"], [1.5], [True], [-1], [U64], [[b"1"]],
)  # fmt: skip


def fits(value: Any, sample: Any) -> bool:
    """Whether the value has the type of the sample, all the way down, and is no number below 0 or
    above 64 bits."""
    if type(value) is not type(sample):
        return False
    if isinstance(value, list):
        return all(any(fits(item, one) for one in sample) for item in value)
    return type(value) is not int or 0 <= value < U64


def wrong_values(sample: Any) -> Iterator[Any]:
    """What may not stand where the sample stands."""
    yield from (value for value in ANYTHING if not fits(value, sample))
    if isinstance(sample, list):
        for at in range(len(sample)):
            for value in ANYTHING:
                if not any(fits(value, one) for one in sample):
                    yield [*sample[:at], value, *sample[at + 1 :]]


TOPOLOGIES = {m.TopologyReply: 2, m.Announce: 1, m.RecoverState: 2}
"""Where a topology is. Its list is checked by ``ring.record_codec``."""


@pytest.mark.sampled
@pytest.mark.unmeasured
@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
def test_no_field_takes_another_type(message: Message) -> None:
    good = fields_of(message)
    tried = 0
    for at in range(len(good)):
        opaque = TOPOLOGIES.get(type(message)) == at
        for value in wrong_values(good[at]):
            if opaque and isinstance(value, list):
                continue
            refuse([*good[:at], value, *good[at + 1 :]])
            tried += 1
    assert tried >= 20 * len(good)


@pytest.mark.sampled
@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
def test_no_message_has_a_field_more_or_less(message: Message) -> None:
    good = fields_of(message)
    appended = len(type(message)._field_defaults)
    required = good[: len(good) - appended]
    for at in range(len(required)):
        refuse(required[:at] + required[at + 1 :])
        refuse(good[:at])
    extra: list[Any] = [0, None, b"", [], good[-1]]
    for more in extra:
        refuse([*good, more, more])
        with pytest.raises(ValueError, match=REFUSED):  # a frame may have the form of 0.9.0
            check_all([[*good, more]])


def test_a_join_without_the_fields_of_an_elastic_ring_is_read() -> None:
    """An earlier release asks. It is told why it cannot join, and not cut off."""
    join = BY_NAME["JoinRequest"]
    assert isinstance(join, m.JoinRequest)
    assert deliver([15, *join[:-3]]) == join._replace(durable=True, replace="", region="")


def test_a_put_of_a_sender_that_does_not_know_its_last_fields_is_read() -> None:
    """As of a client that was not restarted yet with the version that appended the field."""
    put = BY_NAME["PutRequest"]
    assert isinstance(put, m.PutRequest)
    assert put.expires_ms
    assert deliver(fields_of(put)[:-2]) == put._replace(expires_ms=0)
    refuse([*fields_of(put)[:-3], 0])


@pytest.mark.parametrize("tag", [0, -1, max(TAG_OF.values()) + 1, 255, 2**32, U64 - 1, -U64])
def test_unknown_tags(tag: int) -> None:
    refuse([tag])
    refuse([tag, 1])


@pytest.mark.parametrize("tag", [True, False, 5.0, "5", b"\x05", None, [5], {}])
def test_tags_of_another_type(tag: Any) -> None:
    refuse([tag, 1])


@pytest.mark.parametrize("fields", [None, 5, "5", b"\x05", {}, {"a": 1}, [], True, (5, 1)])
def test_a_message_is_a_list_that_starts_with_its_tag(fields: Any) -> None:
    with pytest.raises(ValueError, match="starts with an integer tag"):
        check_all([fields])


# --- ranges and lengths ---------------------------------------------------------------------------


def changed(name: str, /, **values: Any) -> list[Any]:
    """The sample message of this name with other values."""
    sample = BY_NAME[name]
    fields = fields_of(sample)
    for field, value in values.items():
        fields[1 + sample._fields.index(field)] = value
    return fields


PROBES = ("Probe", "ProbeAck", "ProbeFor", "ProbeNack")
COLUMNS = ("ids", "boots", "counters", "states", "lags", "accusers")


def updates_of(count: int) -> dict[str, Any]:
    """The lists of a message with news of so many members."""
    ids = [number.to_bytes(16) for number in range(count)]
    return {**dict.fromkeys(COLUMNS, [0] * count), "ids": ids, "accusers": ids}


ID = bytes(16)
TEXT = "x" * limits.TEXT_BYTES_MAX
VALUE = bytes(limits.VALUE_BYTES_MAX)
LONG_NAME = name_of(b"b" * 64, b"k" * 1024)
LONG_ROW = row_key(0x7FFF, LONG_NAME)
ATOMIC_NAME = atomic_name(b"b" * 64, b"k" * 1024)

AT_THE_LIMIT: list[tuple[str, dict[str, Any]]] = [
    ("DigestMatch", {"id": 0}),
    ("DigestMatch", {"id": U64 - 1}),
    ("GetRequest", {"level": 0}),
    ("GetRequest", {"level": 255}),
    ("GetRequest", {"names": [LONG_NAME]}),
    ("PutRequest", {"values": [VALUE, b""]}),
    ("PutRequest", {"delete": True, "values": [b"", b""]}),
    ("PutRequest", {"ttl_ms": 2**44 - 1}),
    ("Replicate", {"keys": [LONG_ROW, ROWS[0]]}),
    ("WrongCluster", {"cluster": TEXT}),
    ("Failed", {"failed": [TEXT, ""], "detail": TEXT}),
    ("JoinRequest", {"node_id": ID}),
    ("PutDone", {"replicas": [ID] * 9, "hinted": [ID]}),
    ("Probe", updates_of(limits.MEMBERS_MAX)),
    ("ProbeAck", {"lags": [limits.DURATION_MS_MAX, 0]}),
    ("CompareLeaves", {"branches": [31], "sums": bytes(32 * 512)}),
    ("CompareKeys", {"leaves": [1023], "start": LONG_ROW, "end": LONG_ROW}),
    ("Compared", {"end": LONG_ROW, "keys": [LONG_ROW], "missing": [U64 - 1]}),
    ("Scan", {"start": LONG_ROW + b"\0", "until": limits.PARTITIONS_MAX, "prefix": LONG_NAME}),
    ("Scanned", {"following": b"\x80\0\0"}),
    ("Touch", {"name": LONG_NAME, "ttl_ms": 2**44 - 1}),
    ("AtomicRequest", {"names": [ATOMIC_NAME], "content": VALUE + b"x"}),
    ("AtomicRequest", {"action": 0, "content": b"", "expected": U64 - 1}),
    ("Prepare", {"keys": [row_key(0x7FFF, ATOMIC_NAME)], "digests": []}),
]

BEYOND: list[tuple[str, dict[str, Any]]] = [
    ("GetRequest", {"level": 256}),
    ("GetRequest", {"level": -1}),
    ("PutRequest", {"level": 256}),
    ("GetRequest", {"names": []}),
    ("GetRequest", {"names": [b""]}),
    ("GetRequest", {"names": [b"\x00"]}),
    ("GetRequest", {"names": [LONG_NAME + b"k"]}),
    ("GetRequest", {"names": [NAMES[0], NAMES[0]]}),
    ("GetRequest", {"names": [NAMES[0], NAMES[1], NAMES[0]]}),
    ("PutRequest", {"names": [], "values": [], "contexts": []}),
    ("PutRequest", {"names": [NAMES[1], NAMES[1]], "contexts": []}),
    ("PutRequest", {"names": [b"\x05abc", NAMES[0]]}),
    ("PutRequest", {"values": [VALUE + b"x", b""]}),
    ("PutRequest", {"values": [b"", VALUE + b"x"]}),
    ("PutRequest", {"delete": True}),
    ("PutRequest", {"delete": True, "values": [b"", b"x"]}),
    ("PutRequest", {"ttl_ms": 2**44}),
    ("PutRequest", {"ttl_ms": U64 - 1}),
    ("Replicate", {"keys": [ROWS[0], ROWS[0]]}),
    ("Replicate", {"keys": [ROWS[0], LONG_ROW + b"k"]}),
    ("Replicate", {"keys": [ROWS[0], b"\xff\xff\x00identity"]}),
    ("Replicate", {"keys": [b"\x80\x00" + ROWS[0][2:], ROWS[0]]}),
    ("Fetch", {"keys": [ROWS[1], b"\xff\xff\x00topology"]}),
    ("Fetch", {"keys": [ROWS[1], ROWS[1]]}),
    ("Fetch", {"digests": [0, U64]}),
    ("Fetch", {"digests": [-1, 0]}),
    ("WrongCluster", {"cluster": TEXT + "x"}),
    ("TopologyRequest", {"cluster": TEXT + "x"}),
    ("Refused", {"detail": TEXT + "x"}),
    ("JoinAnswer", {"detail": TEXT + "x"}),
    ("Failed", {"detail": TEXT + "x"}),
    ("Failed", {"failed": [TEXT + "x"]}),
    ("JoinRequest", {"cluster": TEXT + "x"}),
    ("JoinRequest", {"address": TEXT + "x"}),
    ("JoinRequest", {"zone": TEXT + "x"}),
    ("JoinRequest", {"node_id": ID[:15]}),
    ("JoinRequest", {"node_id": ID + b"x"}),
    ("JoinRequest", {"node_id": b""}),
    ("JoinRequest", {"replace": TEXT + "x"}),
    ("ChangeRequest", {"node_id": ID[:15]}),
    ("ManageRequest", {"members": [TEXT + "x"]}),
    ("PutDone", {"replicas": [ID, ID[:15]]}),
    ("PutDone", {"hinted": [ID + b"x"]}),
    ("GetDone", {"replicas": [b""]}),
    ("Probe", updates_of(0)),
    ("Probe", updates_of(limits.MEMBERS_MAX + 1)),
    ("ProbeAck", {"ids": [ID, ID]}),
    ("ProbeAck", {"ids": [ID, ID[:15]]}),
    ("ProbeAck", {"boots": [0, BOOT_MS_MAX + 1]}),
    ("ProbeFor", {"counters": [COUNTER_MAX + 1, 0]}),
    ("ProbeNack", {"states": [0, 4]}),
    ("Probe", {"lags": [0, limits.DURATION_MS_MAX + 1]}),
    ("Probe", {"accusers": [ID, b""]}),
    ("ProbeFor", {"target": ID[:15]}),
    ("CompareRoot", {"root": bytes(15)}),
    ("CompareRoot", {"root": bytes(17)}),
    ("Branches", {"sums": bytes(511)}),
    ("CompareLeaves", {"branches": [32]}),
    ("CompareLeaves", {"sums": bytes(511)}),
    ("Differing", {"leaves": [1024]}),
    ("CompareKeys", {"leaves": [1024]}),
    ("CompareKeys", {"start": LONG_ROW + b"x"}),
    ("CompareKeys", {"end": LONG_ROW + b"x"}),
    ("Compared", {"keys": [b"\xff\xff\x00identity"]}),
    ("Compared", {"keys": [ROWS[0], ROWS[0]]}),
    ("Scan", {"start": b"\0"}),
    ("Scan", {"start": LONG_ROW + b"\0\0"}),
    ("Scan", {"until": limits.PARTITIONS_MAX + 1}),
    ("Scan", {"prefix": LONG_ROW + b"k"}),
    ("Scanned", {"following": b""}),
    ("SnapshotRequest", {"step": 7}),
    ("SnapshotRequest", {"pause_ms": 1001}),
    ("SnapshotRequest", {"listed": [3, 0]}),
    ("SnapshotRequest", {"keys": ROWS[:1]}),
    ("Touch", {"name": b"\0"}),
    ("Touch", {"name": LONG_NAME + b"k"}),
    ("Touch", {"ttl_ms": 2**44}),
    ("Scanned", {"keys": [ROWS[0], ROWS[0]]}),
    ("AtomicRequest", {"names": NAMES[:1]}),
    ("AtomicRequest", {"names": [ATOMIC_NAME, ATOMIC_NAME]}),
    ("AtomicRequest", {"names": [ATOMIC_NAME + b"k"]}),
    ("AtomicRequest", {"names": [b"\x80"]}),
    ("AtomicRequest", {"names": []}),
    ("AtomicRequest", {"action": 7}),
    ("AtomicRequest", {"content": bytes(limits.INTENT_BYTES_MAX + 1)}),
    ("AtomicRequest", {"token": ID[:15]}),
    ("GetRequest", {"names": [ATOMIC_NAME]}),
    ("PutRequest", {"names": [NAMES[0], ATOMIC_NAME]}),
    ("Prepare", {"keys": ROWS[:1]}),
    ("Prepare", {"ballot": bytes(23)}),
    ("Promise", {"records": []}),
    ("AtomicBatch", {"names": [], "calls": []}),
    ("AtomicBatch", {"names": NAMES[:1]}),
    ("AtomicBatch", {"calls": [b"", CALL]}),
    ("AtomicBatch", {"calls": [CALL, b"\7" + CALL[1:]]}),
    ("AtomicBatch", {"calls": [CALL, CALL + bytes(limits.INTENT_BYTES_MAX)]}),
    ("AtomicBatchDone", {"outcomes": [b"\1"]}),
    ("PrepareAll", {"ballots": [bytes(23)]}),
    ("PrepareAll", {"keys": ROWS[:1]}),
    ("AcceptAll", {"keys": [row_key(3, ATOMIC_NAME)] * 2}),
    ("Accept", {"keys": ROWS[:1]}),
    ("Accept", {"keys": [b"\x80\x00\x01" + ATOMIC_NAME]}),
    ("Accept", {"ballot": bytes(25)}),
    ("Hint", {"target": ID[:15]}),
    ("Hint", {"keys": [ROWS[0], ROWS[0]]}),
    ("Hint", {"keys": [ROWS[0], b"\xff\xfe" + ID + ROWS[0]]}),
]

PARALLEL: list[tuple[str, dict[str, Any], bool]] = [
    ("Replicate", {"records": [b"1"]}, False),
    ("Replicate", {"records": []}, False),
    ("Replicate", {"records": [b"1"] * 3}, False),
    ("Replicate", {"keys": []}, False),
    ("Fetch", {"digests": []}, True),
    ("Fetch", {"digests": [1]}, False),
    ("Fetch", {"digests": [1] * 3}, False),
    ("PutRequest", {"contexts": []}, True),
    ("PutRequest", {"contexts": [b""]}, False),
    ("PutRequest", {"contexts": [b""] * 3}, False),
    ("PutRequest", {"values": []}, False),
    ("PutRequest", {"values": [b""]}, False),
    ("PutRequest", {"values": [b""] * 3}, False),
    ("GetDone", {"seals": []}, True),
    ("GetDone", {"seals": [b""]}, False),
    ("GetDone", {"seals": [b""] * 3}, False),
    ("GetDone", {"records": []}, False),
    ("CopyReport", {"marks": []}, False),
    ("CopyReport", {"marks": [1]}, False),
    ("CopyReport", {"partitions": []}, False),
    ("CompareRoots", {"roots": [b"r"]}, False),
    ("CompareRoots", {"partitions": []}, False),
    ("CompareKeys", {"digests": [1]}, False),
    ("CompareKeys", {"hashes": []}, False),
    *((name, {column: []}, False) for name in PROBES for column in COLUMNS),
    *(
        (name, {column: [ID] if column == "accusers" else [1]}, False)
        for name in PROBES
        for column in COLUMNS[1:]
    ),
    ("Scanned", {"records": []}, False),
    ("Prepare", {"digests": []}, True),
    ("Accept", {"records": []}, False),
    ("AtomicBatch", {"calls": [CALL]}, False),
    ("PrepareAll", {"ballots": [BALLOT] * 2}, False),
    ("PrepareAll", {"digests": []}, True),
    ("AcceptAll", {"records": []}, False),
    ("Hint", {"records": []}, False),
    ("Hint", {"keys": []}, False),
]


@pytest.mark.parametrize(("name", "values"), AT_THE_LIMIT)
def test_at_the_limit(name: str, values: dict[str, Any]) -> None:
    message = deliver(changed(name, **values))
    assert message._asdict() | values == message._asdict()


@pytest.mark.parametrize(("name", "values"), BEYOND)
def test_beyond_the_limit(name: str, values: dict[str, Any]) -> None:
    refuse(changed(name, **values))


@pytest.mark.parametrize(
    "name", [name for name, message in BY_NAME.items() if "budget_ms" in message._fields]
)
def test_a_budget_is_a_duration(name: str) -> None:
    most = limits.DURATION_MS_MAX
    deliver(changed(name, budget_ms=most))
    refuse(changed(name, budget_ms=most + 1))


@pytest.mark.parametrize(("name", "values", "good"), PARALLEL)
def test_lists_that_belong_together(name: str, values: dict[str, Any], good: bool) -> None:
    if good:
        deliver(changed(name, **values))
    else:
        refuse(changed(name, **values))


def test_only_the_reserved_tags_are_skipped() -> None:
    """Some belonged to messages that are deleted. No new message may take one."""
    tags = sorted(TAG_OF.values())
    assert set(range(1, tags[-1] + 1)) - set(tags) == {
        15,
        18,
        19,
        20,
        39,
        95,
        100,
        101,
        *range(105, 108),
        109,
        110,
        111,
        *{*range(159, 170)} - {162, 165, 166},
        173,
        174,
        175,
    }


# --- The schema refuses a put that no record can hold. - A delete with a value became a record that
# could not be decoded. The owner stored it, its peers refused it, and every later put of the key
# with a context failed. - A time to live near 2^64 milliseconds became an expiry that does not fit
# into a record.


NAME = b"\x00k"


def put(*, delete: bool = False, ttl_ms: int = 0, value: bytes = b"") -> m.Message:
    request = m.PutRequest(1, 1, 1000, 0, True, delete, ttl_ms, [NAME], [value], [])
    return check_all([[TAG_OF[m.PutRequest], *request]])[0]


def test_a_delete_with_a_value_is_refused() -> None:
    put(delete=True)
    put(value=b"value")
    with pytest.raises(ValueError, match="empty for a delete"):
        put(delete=True, value=b"value")


def test_an_expiry_that_does_not_fit_into_a_record_is_refused() -> None:
    put(ttl_ms=limits.DURATION_MS_MAX)
    with pytest.raises(ValueError, match="ttl_ms"):
        put(ttl_ms=limits.DURATION_MS_MAX + 1)
    last_moment = (1 << 44) - 1
    assert last_moment + limits.DURATION_MS_MAX < 1 << 64


# --- The traits fit their messages.


LOCK = atomic_name(LEASE_BUCKET.encode(), b"job")
COUNTER = atomic_name(b"counters", b"job")


def atomic(action, name=COUNTER, expected=ANY_VERSION, *, again=False):
    return m.AtomicRequest(0, 0, 1000, [name], action, b"", expected, 0, False, NO_TOKEN, again)


def batch(*calls):
    names = [call.names[0] for call in calls]
    return m.AtomicBatch(0, 0, 1000, names, [encode_call(call) for call in calls])


GET = m.GetRequest(0, 0, 1000, 0, False, [b"\0k"])
PUT = m.PutRequest(0, 0, 1000, 0, True, False, 0, [b"\0k"], [b"v"], [])
TOUCH = m.Touch(0, 0, 1000, 0, 1000, b"\0k")
READ, INCREMENT = atomic(Action.READ), atomic(Action.INCREMENT)


def test_an_answer_has_no_trait_of_a_request():
    answers = schema.CALL_ANSWERS | schema.REPLICA_ANSWERS
    assert answers >= schema.HEAVY_ANSWERS
    of_requests = ~(Trait.CALL_ANSWER | Trait.REPLICA_ANSWER | Trait.HEAVY)
    assert all(answers.isdisjoint(having(trait)) for trait in of_requests)


def test_every_request_with_a_time_budget_is_answered_at_close():
    with_budget = {kind for kind in TAG_OF if "budget_ms" in kind._fields}
    passed_on = {
        SubmittedAccept,
        Relay,
        RelayAccept,
    }  # what they carry is answered, to another member
    assert having(Trait.ANSWERED_AT_CLOSE) >= with_budget - passed_on
    assert having(Trait.TIMED) == with_budget - {
        m.StatusRequest,
        m.ManageRequest,
        m.Inspect,
        m.RaiseLevel,
        m.FenceRequest,
        m.SnapshotRequest,
    }


def test_the_calls_are_those_that_can_be_forwarded():
    assert having(Trait.CALL) == set(get_args(m.CallRequest))


def test_every_call_begins_with_the_fields_that_forwarding_replaces():
    assert {kind._fields[:3] for kind in having(Trait.CALL)} == {("id", "version", "budget_ms")}


def test_every_call_that_writes_is_handed_over_and_rate_limited():
    writes = having(Trait.CALL | Trait.WRITE)
    assert writes == {
        m.PutRequest,
        m.Touch,
        m.AtomicRequest,
        m.AtomicBatch,
        m.Publish,
        m.ClearRequest,
    }
    assert writes <= having(Trait.HANDED_OVER | Trait.RATE_LIMITED)


def test_clients_may_send_neither_changes_of_the_ring_nor_requests_to_replicas():
    calls = having(Trait.CALL) - {m.ManageRequest}
    assert having(Trait.OPEN_TO_CLIENTS) == calls | {m.TopologyRequest, LoanRequest}


@pytest.mark.parametrize(("trait", "field"), [(Trait.BY_KEYS, "keys"), (Trait.BY_NAMES, "names")])
def test_requests_have_the_field_by_which_their_owners_are_found(trait, field):
    assert all(field in kind._fields for kind in having(trait))


@pytest.mark.parametrize(
    "write", [PUT, TOUCH, INCREMENT, atomic(Action.TOUCH), batch(READ, INCREMENT)]
)
def test_an_unanswered_write_is_indeterminate_also_behind_a_read(write):
    assert schema.code_without_answer(write) == m.FailedCode.INDETERMINATE
    assert schema.code_without_answer(GET, write) == m.FailedCode.INDETERMINATE


@pytest.mark.parametrize("read", [GET, READ, batch(READ, READ), m.StatusRequest(0, 0, 1000)])
def test_an_unanswered_read_is_a_failed_read(read):
    assert schema.code_without_answer(read) == m.FailedCode.READ_FAILED


@pytest.mark.parametrize("code", m.FailedCode)
def test_no_error_denies_a_write_that_may_have_been_applied(code):
    assert schema.code_if_applied(PUT, code) == m.FailedCode.INDETERMINATE
    repeats = code in (m.FailedCode.REGROUP, m.FailedCode.REPEAT)
    expected = m.FailedCode.REPEAT if repeats else m.FailedCode.INDETERMINATE
    assert schema.code_if_applied(INCREMENT, code) == expected


def test_only_an_atomic_write_that_is_sent_again_is_a_repeated_write():
    assert schema.is_repeated_write(atomic(Action.WRITE, again=True))
    others = [atomic(Action.READ, again=True), INCREMENT, PUT]
    assert not any(map(schema.is_repeated_write, others))


def test_only_a_write_of_a_lock_at_a_known_version_is_of_its_holder():
    assert schema.is_of_lease_holder(atomic(Action.WRITE, LOCK, 7))
    others = [
        atomic(Action.WRITE, LOCK, 0),
        atomic(Action.WRITE, LOCK, ANY_VERSION),
        atomic(Action.READ, LOCK, 7),
        atomic(Action.WRITE, COUNTER, 7),
    ]
    assert not any(map(schema.is_of_lease_holder, others))


def test_a_request_for_a_page_names_no_keys_and_can_be_a_scan() -> None:
    page = m.ReadPage(1, 2, 3, ROWS[0], 8, b"prefix", 1)
    scan = m.Scan(1, 2, 3, False, ROWS[0], 8, b"prefix")
    assert (page.names, page.partitions) == ((), (int.from_bytes(ROWS[0][:2]),))
    assert m.scan_of(page) == m.scan_of(scan) == scan


def test_a_fingerprint_depends_on_the_root_and_the_secret() -> None:
    found = {pages.fingerprint_of(root, key) for root in (b"a", b"b") for key in (b"1", b"2")}
    assert [len(it) for it in found] == [pages.FINGERPRINT_BYTES] * 4


def test_requests_that_any_member_takes_name_no_keys() -> None:
    """The queue of calls weighs a request by its names."""
    scan = m.Scan(1, 2, 3, False, ROWS[0], 8, b"prefix")
    assert not any(it.names for it in (TOUCH, scan, ClearRequest(1, 2, 3, b"\x81c", [], 0)))


def test_an_inspection_counts_as_the_use_of_no_key():
    assert BY_NAME["Inspect"].names == BY_NAME["SnapshotRequest"].names == ()


def test_the_answer_to_a_snapshot_shows_how_late_its_topology_is():
    assert BY_NAME["SnapshotReply"]._replace(ring_version=7).epoch == 7
