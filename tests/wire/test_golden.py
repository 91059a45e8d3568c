"""Golden bytes and numbers: what was written or sent by one version is read by every later one.

A failure here is not repaired by new bytes. Append a message or a field, add it to the table, and
give its bytes a new golden file beside the old ones.
"""

from __future__ import annotations

from enum import IntEnum
from pathlib import Path

import pytest

from dynamokv.causality.vector_clock import raise_floor
from dynamokv.records import record as records
from dynamokv.records.intents import Release
from dynamokv.types import Consistency
from dynamokv.wire import codec, frame
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic, introductions, pages, polls, read_leases, rounds
from dynamokv.wire.messages.probes import ProbedState
from dynamokv.wire.messages.ranges import ListRange, RangeListed
from dynamokv.wire.messages.uses import Reads
from dynamokv.wire.schema import TAG_OF
from tests.wire.samples import (
    ATOMIC_NAMES,
    CALL,
    MESSAGES,
    PEERS,
    ROWS,
    SENDER,
    STATE,
    TAG,
    pack,
    pack_body,
    pack_old,
    unpack,
)

GOLDEN = Path(__file__).resolve().parents[1] / "golden"
RECORD = (GOLDEN / "record-v1.bin").read_bytes()
FRAME = (GOLDEN / "frame-v1.bin").read_bytes()


def test_the_record_is_made_and_read() -> None:
    assert records.encode(STATE) == RECORD
    assert records.decode(RECORD) == STATE
    assert records.join_records(None, RECORD) is RECORD
    assert records.live_values(RECORD, 0) == [b"third value", b"first"]


def test_the_record_with_a_floor_is_made_and_read() -> None:
    golden = (GOLDEN / "record-floor-v1.bin").read_bytes()
    state = raise_floor(STATE, 1000)
    assert records.encode(state) == golden
    assert records.decode(golden) == state
    assert records.context_bytes(golden).count(b"\0\0\0floor" + (1000).to_bytes(8)) == 1


def test_the_digest_is_the_same_on_every_replica() -> None:
    """Replicas of two versions that digest differently would repair each other for ever."""
    assert records.digest(RECORD) == 0x20D618A815DB1DD3


ITEMS = {item[0]: item for item in codec.decode(FRAME[frame.HEAD_BYTES :])}
"""The messages of the golden frame, by tag. They have the forms of 0.9.0."""

WRITTEN_OTHERWISE = {
    m.ManageRequest,
    m.AtomicBatch,
    read_leases.LeaseRequest,
    read_leases.WritesSettled,
}
"""The golden frame has a retired action, or a value in a field that nobody uses."""


def test_the_frame_is_made_and_read() -> None:
    assert frame.read_head(FRAME) == (TAG, SENDER)
    assert pack()[: frame.HEAD_BYTES] == FRAME[: frame.HEAD_BYTES]
    assert {type(message) for message in MESSAGES} == set(TAG_OF)
    for message in MESSAGES:
        item = ITEMS[TAG_OF[type(message)]]
        # The old form of this message has no place for the records of the sample.
        read = message._replace(records=[]) if type(message) is RangeListed else message
        assert unpack(pack_body([item])) == [read]
        # Integers and lengths may have any width.
        made = codec.decode(pack_old(message)[frame.HEAD_BYTES :])
        assert made == [item] or type(message) in WRITTEN_OTHERWISE


def test_the_retired_messages_of_the_frame_are_read_if_0_9_0_sends_them() -> None:
    assert ITEMS.keys() - TAG_OF.values() == {15, 95, 100, 101}
    assert unpack(pack_body([ITEMS[15], ITEMS[95]])) == [
        m.JoinRequest(27, "test", PEERS[0], "host:1", "north", 1, 512, 3, False, "host:0", ""),
        Reads(174, [0, 175], [1, 1], [0, 0]),
    ]
    for tag in (100, 101):
        with pytest.raises(ValueError, match=f"tag {tag}"):
            unpack(pack_body([ITEMS[tag]]))


LEVEL_20 = {
    "ListRange": ListRange(1, 2, 3, 0, [b"\0prefix"], b"a", b"z", False, 20, 4, True),
    "RangeListed": RangeListed(1, [b"b", b"c"], b"c", [], [b"record"]),
    "Replicate": m.Replicate(1, 2, 3000, ROWS[:1], [b"record"], m.REPAIR),
    "Fetch": m.Fetch(1, 2, 56_332, ROWS, [], m.CALL),
    "Refused": m.Refused(1, m.RefusedReason.NOT_READY, "any words", m.Cause.CLOSING),
    "Failed": m.Failed(1, m.FailedCode.OVERLOADED, 2, 1, ["a"], "b", m.NO_ROOM | m.Cause.HELD, 3),
    "JoinAnswer": m.JoinAnswer(1, m.JoinReason.REFUSED, "any words", m.Cause.TOO_OLD, "a:1"),
    "GetDone": m.GetDone(1, 2, 2, PEERS, [b"record"], [], sloppy=True, has_owner=False),
    "ChangeRequest": m.ChangeRequest(1, PEERS[0], 1, m.Motive.AGAIN, 7),
    "AtomicBatch": m.AtomicBatch(1, 2, 3, ATOMIC_NAMES, [CALL]),
    "LeaseRequest": read_leases.LeaseRequest(1, 2, 3, 4),
    "PartialLeaseRequest": read_leases.PartialLeaseRequest(1, 2, 3, 4, PEERS),
    "WritesSettled": read_leases.WritesSettled(1, ROWS, [2, 3]),
    "PutRequest": m.PutRequest(1, 2, 3, 1, False, False, 0, [b"\0k"], [b"v"], [b"token"], 9, True),
}


@pytest.mark.parametrize("name", LEVEL_20)
def test_the_forms_of_level_20_are_made_and_read(name: str) -> None:
    lines = (GOLDEN / "messages-level-20.txt").read_text().splitlines()
    golden = bytes.fromhex(dict(map(str.split, lines))[name])
    assert pack(LEVEL_20[name]) == golden
    assert unpack(golden) == [LEVEL_20[name]]


TAGS = [
    (1, "Replicate", "id version budget_ms keys records purpose"),
    (2, "Replicated", "id"),
    (3, "Fetch", "id version budget_ms keys digests purpose"),
    (4, "Fetched", "id records"),
    (5, "DigestMatch", "id"),
    (6, "Refused", "id reason detail cause"),
    (7, "Refresh", "id epoch"),
    (
        8,
        "PutRequest",
        "id version budget_ms level sloppy delete ttl_ms names values contexts expires_ms "
        "keeps_expiry",
    ),
    (9, "PutDone", "id epoch needed replicas sloppy hinted contexts errors"),
    (10, "GetRequest", "id version budget_ms level sealed names"),
    (11, "GetDone", "id epoch needed replicas records seals sloppy has_owner"),
    (12, "Failed", "id code needed got failed detail cause retry_after_us"),
    (13, "TopologyRequest", "id cluster"),
    (14, "TopologyReply", "id topology"),
    (16, "JoinAnswer", "id reason detail cause address"),
    (17, "Announce", "topology"),
    (21, "WrongCluster", "cluster"),
    (22, "StatusRequest", "id version budget_ms"),
    (23, "StatusReply", "id document"),
    (24, "Probe", "id full ids boots counters states lags accusers"),
    (25, "ProbeAck", "id ids boots counters states lags accusers"),
    (26, "ProbeFor", "id target ids boots counters states lags accusers"),
    (27, "ProbeNack", "id linked ids boots counters states lags accusers"),
    (28, "CompareRoot", "id version partition root"),
    (29, "Branches", "id sums"),
    (30, "CompareLeaves", "id version partition branches sums"),
    (31, "Differing", "id leaves"),
    (32, "CompareKeys", "id version partition leaves salt start end hashes digests"),
    (33, "Compared", "id end keys missing"),
    (34, "Hint", "id version budget_ms target keys records"),
    (35, "Round", "id epoch step time partitions roots"),
    (36, "Agreed", "id partitions"),
    (37, "Horizons", "epoch watermark partitions horizons collected trees"),
    (38, "Stamp", "run_id sent_ms"),
    (40, "Identify", "id"),
    (41, "Identified", "id node_id epoch"),
    (42, "Siblings", "id contexts"),
    (43, "KnownEpoch", "epoch greet"),
    (44, "CopyReport", "id version partitions marks"),
    (45, "ChangeRequest", "id node_id state motive since"),
    (46, "CompareRoots", "id version partitions roots"),
    (47, "SameRoots", "id partitions"),
    (48, "RingPrepare", "epoch ballot"),
    (49, "RingAccept", "epoch ballot value"),
    (50, "RingPromise", "epoch ballot accepted value"),
    (51, "RingAccepted", "epoch ballot"),
    (52, "Outvoted", "epoch ballot promised"),
    (53, "Superseded", "epoch"),
    (54, "RecoverRequest", "id"),
    (55, "RecoverState", "id topology accepted"),
    (56, "ManageRequest", "id version budget_ms action members newcomers accept_loss"),
    (57, "Scan", "id version budget_ms own start until prefix"),
    (58, "Scanned", "id following keys records"),
    (59, "Touch", "id version budget_ms level ttl_ms name"),
    (
        60,
        "AtomicRequest",
        "id version budget_ms names action content expected ttl_ms keeps_expiry token again",
    ),
    (61, "AtomicDone", "id applied version content expires_ms"),
    (62, "Prepare", "id version budget_ms ballot keys digests"),
    (63, "Promise", "id records"),
    (64, "Nack", "id ballot"),
    (65, "Accept", "id version budget_ms ballot keys records"),
    (66, "AtomicBatch", "id version budget_ms names calls"),
    (67, "AtomicBatchDone", "id outcomes"),
    (68, "PrepareAll", "id version budget_ms ballots keys digests"),
    (69, "AcceptAll", "id version budget_ms ballots keys records"),
    (70, "SlowDown", ""),
    (71, "Features", "level"),
    (72, "Poll", "id version budget_ms kind session number hold_ms handles names dropped"),
    (73, "News", "id held_ms age_ms handles records seals behind"),
    (74, "Publish", "id version budget_ms names value publisher number previous"),
    (75, "Published", "id"),
    (76, "AskStreams", "id version"),
    (77, "StreamsOffered", "id partitions"),
    (78, "FetchBlock", "id version partition start size_bytes"),
    (79, "BlockFetched", "id following data"),
    (80, "ReadPage", "id version budget_ms start until prefix content"),
    (81, "Page", "id following keys records content fingerprints busy"),
    (82, "FetchChanges", "id version partitions start"),
    (83, "ChangesFetched", "id following keys records"),
    (84, "Mark", "run mark in_doubt"),
    (85, "Marked", "run mark epoch"),
    (86, "LeaseRequest", "run number epoch term_ms"),
    (87, "LeaseGranted", "run number term_ms grantor_run generation"),
    (88, "LeaseRefused", "reason pause_ms"),
    (89, "LeaseReturned", "run number"),
    (90, "DropCopies", "id keys record_digests"),
    (91, "CopiesDropped", "id"),
    (92, "WritesSettled", "run keys record_digests"),
    (93, "BusyRound", "id epoch step time partitions roots keys"),
    (94, "AskUses", "id keys"),
    (96, "StopNotice", "for_good is_urgent is_guess"),
    (97, "CopyProgress", "steps"),
    (98, "Vitals", "time_ms full"),
    (99, "ClockLead", "ahead_ms"),
    (102, "Absence", "member away_ms"),
    (103, "Invalidate", "id version budget_ms keys records"),
    (104, "Reads", "id ages_ms counts spans_ms"),
    (108, "CacheRoom", "partition_bytes"),
    (112, "ClearRequest", "id version budget_ms prefix lengths after"),
    (113, "ClearReply", "id is_done version"),
    (114, "WantClear", "epoch prefix lengths absent"),
    (115, "AskVersion", "id epoch"),
    (116, "StoredVersion", "id version"),
    (117, "Swept", "epoch is_clean"),
    (118, "PartialLeaseRequest", "run number epoch term_ms without"),
    (119, "AskSummary", "id epoch partitions"),
    (120, "StoreSummary", "id branches busy decided ballots promised"),
    (121, "TakeBallots", "epoch partitions ballots"),
    (122, "PromiseBallots", "epoch partitions ballots"),
    (123, "LoanRequest", "run number wanted spans_ms used hits unused"),
    (124, "LoanGranted", "run number generation term_ms period_ms names copies"),
    (125, "LoanRefused", "reason pause_ms"),
    (126, "LoanReturned", "run number"),
    (127, "Recall", "id names"),
    (128, "Recalled", "id"),
    (129, "Recalling", "id"),
    (130, "Inspect", "id version budget_ms member known_epoch topic subject since_ms until_ms"),
    (131, "SampleReads", "duration_ms"),
    (132, "ReadSample", "total names counts"),
    (133, "SlowCall", "process action name keys since_ms duration_ms cpu_ms"),
    (
        134,
        "Introduction",
        "cluster partitions n member address run ring epoch lineage size is_durable "
        "is_provisional reach stake rejoins is_home used_ms started_ms intent",
    ),
    (135, "Submit", "id version budget_ms names calls"),
    (136, "SubmittedAccept", "id version budget_ms caller ballots keys records outcomes"),
    (
        137,
        "JoinRequest",
        "id cluster node_id address zone weight partitions n durable replace region",
    ),
    (138, "Relay", "id version budget_ms coordinator onward keys records is_regional"),
    (139, "RelayAccept", "id version budget_ms coordinator onward ballots keys records"),
    (140, "DropRegion", "id region"),
    (141, "WantLevel", "level"),
    (142, "FetchHints", "id version budget_ms keys"),
    (143, "HintsLeft", "epoch hints"),
    (144, "CompareRanges", "id version partition leaves salt start end prefix cuts sums"),
    (145, "DifferingRanges", "id ranges"),
    (146, "StillReading", "id wait_ms"),
    (147, "Renewal", "id version budget_ms target keys records read_at"),
    (148, "SourceCopied", "partitions versions"),
    (149, "GivenUp", "member others"),
    (150, "RaiseLevel", "id version budget_ms level"),
    (151, "LevelWanted", "id epoch"),
    (
        152,
        "ListRange",
        "id version budget_ms level names start stop reverse limit wall_ms with_records",
    ),
    (153, "RangeListed", "id sort_keys cursor doubtful records"),
    (154, "FetchRange", "id version budget_ms keys start stop reverse limit wall_ms"),
    (155, "RangeFetched", "id sort_keys cursor doubtful"),
    (156, "WantRegrouping", ""),
    (157, "RegroupingRound", "began"),
    (158, "StoreRoom", "used_bytes limit_bytes held stopped large large_bytes"),
    (162, "WantN", "id n since"),
    (165, "OwnFault", "text in_doubt"),
    (166, "QuorumThen", "member holders"),
    (170, "FenceRequest", "id version budget_ms bucket catalog_version lifts"),
    (171, "FenceReply", "id is_done"),
    (172, "WantFence", "epoch bucket catalog_version lifts"),
    (
        176,
        "SnapshotRequest",
        "id version budget_ms member known_epoch step snapshot pause_ms listed start keys",
    ),
    (
        177,
        "SnapshotReply",
        "id loss snapshot ring_version busy fingerprints following keys records",
    ),
    (178, "DamagedCopy", "id starts ends"),
]


def test_tags_and_fields_are_append_only() -> None:
    found = [(tag, cls.__name__, " ".join(cls._fields)) for cls, tag in TAG_OF.items()]
    assert sorted(found) == TAGS


def test_every_message_has_one_tag() -> None:
    assert len(set(TAG_OF.values())) == len(TAG_OF) == len(TAGS)


@pytest.mark.parametrize(
    ("enum", "numbers"),
    [
        (
            m.RefusedReason,
            {
                "STORAGE": 1,
                "CLOCK_DRIFT": 2,
                "NOT_READY": 3,
                "EXPIRED": 4,
                "OUTDATED": 5,
                "DIFFERS": 7,
            },
        ),
        (
            m.JoinReason,
            {
                "NO_RING": 1,
                "BUSY": 2,
                "ASK": 3,
                "MISMATCH": 4,
                "DUPLICATE": 6,
                "REPLACED": 7,
                "WAITING": 8,
                "REFUSED": 9,
                "ELECTED": 10,
            },
        ),
        (
            m.FailedCode,
            {
                "UNAVAILABLE": 1,
                "INDETERMINATE": 2,
                "READ_FAILED": 3,
                "OVERLOADED": 4,
                "USAGE": 5,
                "REGROUP": 6,
                "REPEAT": 7,
                "RATE_LIMITED": 8,
                "UNSUPPORTED": 9,
                "NO_COPY": 10,
            },
        ),
        (pages.Content, {"FINGERPRINTS": 1, "HEADS": 2, "RECORDS": 3, "UNANIMOUS": 4}),
        (polls.PollKind, {"KEYS": 1, "REPLICAS": 2, "CHANNELS": 3, "OWNED_CHANNELS": 4}),
        (
            m.Management,
            {
                "LEAVE": 1,
                "REMOVE": 2,
                "RECOVER": 3,
                "LIMIT": 5,
                "LEAVE_IF_SPARE": 6,
                "HAND_OVER": 7,
                "STEP_ASIDE": 8,
                "HAND_OVER_ON_GUESS": 9,
                "DROP_REGION": 10,
                "REGROUP": 12,
                "CHANGE_N": 13,
                "STAY": 14,
                "PLAN": 15,
            },
        ),
        (
            atomic.Action,
            {
                "READ": 0,
                "WRITE": 1,
                "INCREMENT": 2,
                "TOUCH": 3,
                "HOLD": 4,
                "COMMIT": 5,
                "RELEASE": 6,
            },
        ),
        (Release, {"APPLY": 0, "UNDO": 1, "UNDO_IF_LATE": 2, "UNDO_AFTER_CONFLICT": 3}),
        (introductions.Reach, {"MINORITY": 0, "MAJORITY": 1, "SERVING": 2}),
        (introductions.Stake, {"NOTHING": 0, "INDEPENDENCE": 1, "WRITES": 2}),
        (introductions.Intent, {"ANSWER": 0, "QUESTION": 1, "RELAY": 2}),
        (m.Motive, {"NONE": 0, "IF_SPARE": 1, "STAY": 2, "AGAIN": 3}),
        (m.Purpose, {"CALL": 1, "REPAIR": 2, "REGIONAL": 3, "EXPIRY": 4}),
        (
            m.Cause,
            {
                "NO_ROOM": 1,
                "CLOSING": 2,
                "STOPPED": 4,
                "HELD": 8,
                "TOO_LARGE": 16,
                "MAYBE_APPLIED": 32,
                "SUPERSEDED": 64,
                "TOO_OLD": 128,
                "OWNERS_LOST": 256,
                "INDEXED": 512,
            },
        ),
        (m.PutError, {"CONTEXT": 1, "SIBLINGS": 2, "ELSEWHERE": 3, "SET": 4}),
        (ProbedState, {"ALIVE": 0, "SLOW": 1, "SUSPECT": 2, "DOWN": 3}),
        (
            rounds.RoundStep,
            {"SETTLE": 1, "CONFIRM": 2, "ADOPT": 3, "COLLECT": 4, "ABANDON": 5, "HOLD": 6},
        ),
        (
            Consistency,
            {
                "QUORUM": 0,
                "ONE": 1,
                "TWO": 2,
                "ANY": 251,
                "SLOPPY_QUORUM": 252,
                "EACH_QUORUM": 253,
                "LOCAL_QUORUM": 254,
                "ALL": 255,
            },
        ),
    ],
)
def test_numbers_on_the_wire_are_append_only(enum: type[IntEnum], numbers: dict[str, int]) -> None:
    assert {name: int(member) for name, member in enum.__members__.items()} == numbers


def test_only_these_travel_before_the_ring_is_known() -> None:
    assert {cls.__name__ for cls in m.BEFORE_THE_RING} == {
        "Introduction",
        "TopologyRequest", "TopologyReply", "Features", "JoinRequest", "JoinAnswer", "WrongCluster",
        "Identify", "Identified",
    }  # fmt: skip
