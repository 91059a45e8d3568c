"""One message of every kind, all of its fields in use, and shorthands for frames and records."""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from typing import Any

from hypothesis import strategies as st

from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.merkle import messages as trees
from dynamokv.records.keys import atomic_name, name_of, row_key
from dynamokv.types import Actor
from dynamokv.wire import codec, frame
from dynamokv.wire import messages as m
from dynamokv.wire.messages import (
    Message,
    atomic,
    blocks,
    clears,
    inspection,
    loans,
    marks,
    probes,
    ranges,
    read_leases,
    regions,
    rounds,
    stops,
    submissions,
    uses,
    vitals,
    votes,
)
from dynamokv.wire.messages.features import LevelWanted, RaiseLevel, WantLevel
from dynamokv.wire.messages.fences import FenceReply, FenceRequest, WantFence
from dynamokv.wire.messages.probes import BOOT_MS_MAX, COUNTER_MAX
from dynamokv.wire.messages.snapshots import SnapshotReply, SnapshotRequest
from dynamokv.wire.previous_release import OLD_WRITERS

U64 = 2**64
TAG = bytes(range(8))
SENDER = bytes(range(16, 32))
HEAD_BYTES = 26
PEERS = [b"a" * 16, b"b" * 16]

ROWS = [row_key(3, name_of(b"", b"k1")), row_key(3, name_of(b"users", b"k2"))]
NAMES = [name_of(b"", b"k1"), name_of(b"users", b"k2")]

ATOMIC_NAMES = [atomic_name(b"users", b"k3")]
ATOMIC_ROWS = [row_key(3, ATOMIC_NAMES[0])]
BALLOT = atomic.ballot_of(97, 98, b"a" * 8)
CALL = atomic.encode_call(
    m.AtomicRequest(
        *(0, 0, 0, ATOMIC_NAMES, atomic.Action.INCREMENT, atomic.increment(-1, 7)),
        *(U64 - 1, 108, True, bytes(range(16)), False),
    )
)

BALLOTS = [counter.to_bytes(8) + PEERS[0] for counter in (1, 2)]

NEWS = (PEERS, [1, BOOT_MS_MAX], [COUNTER_MAX, 0], [1, 3], [2, 0], PEERS[::-1])

MESSAGES: tuple[Message, ...] = (
    m.Replicate(U64 - 1, 2, 3000, ROWS, [b"record 1", b""]),
    m.Replicated(4),
    m.Fetch(5, 6, 7, ROWS, [0, U64 - 1]),
    m.Fetched(8, [b"record", b""]),
    m.DigestMatch(9),
    m.Refused(10, m.RefusedReason.EXPIRED, "späte Antwort"),
    m.Refresh(11, U64 - 1),
    m.PutRequest(12, 13, 14, 255, True, False, 15, NAMES, [b"v", b""], [b"", b"token"], 63),
    m.PutDone(16, 17, 2, PEERS, False, PEERS[:1], [b"token", b""], [0, m.PutError.SIBLINGS]),
    m.GetRequest(18, 19, 20, 2, False, NAMES),
    m.GetDone(21, 22, 3, PEERS, [b"record", b""], [b"seal", b""]),
    m.Failed(23, m.FailedCode.USAGE, 2, 1, ["no answer in time", ""], "detail"),
    m.TopologyRequest(24, "test"),
    m.TopologyReply(25, [b"ring", 26]),
    m.JoinAnswer(28, m.JoinReason.DUPLICATE, "detail"),
    m.Announce([b"ring", 29]),
    m.WrongCluster("other"),
    m.StatusRequest(35, 36, 37),
    m.StatusReply(38, b"\xa0"),
    probes.Probe(39, True, *NEWS),
    probes.ProbeAck(40, *NEWS),
    probes.ProbeFor(41, PEERS[1], *NEWS),
    probes.ProbeNack(42, True, *NEWS),
    trees.CompareRoot(43, 44, 45, bytes(range(16))),
    trees.Branches(46, bytes(range(256)) * 2),
    trees.CompareLeaves(47, 48, 49, [0, 31], bytes(range(256)) * 4),
    trees.Differing(50, [0, 1023]),
    trees.CompareKeys(51, 52, 53, [7, 8], 54, b"", ROWS[1], [U64 - 1, 0], [55, 56]),
    trees.Compared(57, ROWS[1], ROWS[:1], [0, 1]),
    m.Hint(43, 44, 45, PEERS[0], ROWS, [b"record 1", b"record 2"]),
    m.Stamp(46, 47),
    m.Identify(60),
    m.Identified(61, PEERS[1], 62),
    rounds.Round(39, 40, rounds.RoundStep.CONFIRM, U64 - 1, [0, 511], [b"r" * 16, b"s" * 16]),
    rounds.Agreed(41, [0, 511]),
    rounds.Horizons(42, 43, [0, 511], [44, U64 - 1], [0, 45], [b"r" * 16, b""]),
    m.Siblings(U64 - 1, [b"", bytes(16)]),
    m.KnownEpoch(63, True),
    m.CopyReport(64, 65, [0, 511], [66, U64 - 1]),
    m.ChangeRequest(67, PEERS[0], 2),
    trees.CompareRoots(68, 69, [0, 511], [b"r" * 16, b"s" * 16]),
    trees.SameRoots(70, [0, 511]),
    votes.RingPrepare(71, BALLOTS[0]),
    votes.RingAccept(72, BALLOTS[0], b"value"),
    votes.RingPromise(73, BALLOTS[1], BALLOTS[0], b"value"),
    votes.RingAccepted(74, BALLOTS[0]),
    votes.Outvoted(75, BALLOTS[0], BALLOTS[1]),
    votes.Superseded(76),
    m.RecoverRequest(77),
    m.RecoverState(78, [b"ring", 79], b"value"),
    m.ManageRequest(80, 81, 82, m.Management.PLAN, ["host:1", "", "", "", ""], 83, True),
    m.Scan(84, 85, 86, True, ROWS[0], 87, NAMES[1]),
    m.Scanned(88, ROWS[1], ROWS, [b"record", b""]),
    m.Touch(89, 90, 91, 2, 92, NAMES[1]),
    m.AtomicRequest(
        *(82, 83, 84, ATOMIC_NAMES, atomic.Action.INCREMENT, atomic.increment(-1, 7)),
        *(85, 86, True, bytes(range(16)), True),
    ),
    m.AtomicDone(87, True, U64 - 1, b"\0value", 88),
    atomic.Prepare(89, 90, 91, BALLOT, ATOMIC_ROWS, [U64 - 1]),
    atomic.Promise(92, [b"record"]),
    atomic.Nack(93, BALLOT),
    atomic.Accept(94, 95, 96, BALLOT, ATOMIC_ROWS, [b"record"]),
    m.AtomicBatch(97, 98, 99, ATOMIC_NAMES * 2, [CALL, CALL]),
    m.AtomicBatchDone(100, [b"", atomic.encode_outcome(True, U64 - 1, b"\0value", 101)]),
    atomic.PrepareAll(102, 103, 104, [BALLOT], ATOMIC_ROWS, [U64 - 1]),
    atomic.AcceptAll(105, 106, 107, [BALLOT], ATOMIC_ROWS, [b"record"]),
    m.SlowDown(),
    m.Features(1),
    m.Poll(110, 111, 112, 1, U64 - 1, 113, 114, [115, 116], [NAMES[0], *ATOMIC_NAMES], [117]),
    m.News(118, 119, 120, [121, 122], [b"record", b""], [b"seal", b"seal"], [123]),
    m.Publish(124, 125, 126, [NAMES[0]], b"value", U64 - 1, 128, 127),
    m.Published(129),
    blocks.AskStreams(130, 131),
    blocks.StreamsOffered(132, [0, 133]),
    blocks.FetchBlock(134, 135, 136, b"\0\x88\0", 137),
    blocks.BlockFetched(138, b"\0\x89\0", b"block"),
    m.ReadPage(130, 131, 132, ROWS[0], 133, NAMES[1], 3),
    m.Page(134, ROWS[1], ROWS, [b"record", b""], 2, [bytes(16), b""], True),
    blocks.FetchChanges(139, 140, [0, 141], ROWS[0]),
    blocks.ChangesFetched(142, ROWS[1], ROWS, [b"record", b""]),
    marks.Mark(143, 144, True),
    marks.Marked(145, 146, 147),
    read_leases.LeaseRequest(148, 149, 150, 152),
    read_leases.LeaseGranted(153, 154, 155, 156, 157),
    read_leases.LeaseRefused(158, 159),
    read_leases.LeaseReturned(160, 161),
    read_leases.DropCopies(162, ROWS, [163, 0]),
    read_leases.CopiesDropped(164),
    read_leases.WritesSettled(165, ROWS, [167, 168]),
    rounds.BusyRound(169, 170, rounds.RoundStep.CONFIRM, 171, [0, 172], [b"r" * 16] * 2, ROWS),
    uses.AskUses(173, ROWS),
    stops.StopNotice(True, True, True),
    stops.CopyProgress(176),
    vitals.Vitals(177, True),
    vitals.ClockLead(178),
    m.Introduction(
        *("site", 184, 185, b"m" * 16, "host:1", 186, b"r" * 16, 187, 188, 189, True),
        *(True, 2, 1, True, True, 190, 191, 2),
    ),
    stops.Absence(b"d" * 16, 180),
    read_leases.Invalidate(181, 182, 183, ROWS, [b"one", b"other"]),
    uses.Reads(185, [0, 186], [1, 8], [0, 187]),
    vitals.CacheRoom(184),
    clears.ClearRequest(200, 201, 202, b"\x81cpage", [16, 32], 203),
    clears.ClearReply(204, True, 205),
    clears.WantClear(206, b"\x81c", [8], [b"d" * 16]),
    clears.AskVersion(207, 208),
    clears.StoredVersion(209, 210),
    clears.Swept(211, True),
    read_leases.PartialLeaseRequest(212, 213, 214, 215, [b"d" * 16]),
    read_leases.AskSummary(216, 217, [0, 218]),
    read_leases.StoreSummary(219, [b"sums"], [220], [221], [b"t" * 24], [2]),
    read_leases.TakeBallots(222, [223], [b"t" * 24]),
    read_leases.PromiseBallots(224, [225], [b"t" * 24]),
    loans.LoanRequest(226, 227, [b"\0name"], [228], [b"\x80used"], 229, [b"\0unused"]),
    loans.LoanGranted(230, 231, 232, 233, 234, [b"\0name"], [b"copy"]),
    loans.LoanRefused(235, 236),
    loans.LoanReturned(237, 238),
    loans.Recall(239, [b"\0name"]),
    loans.Recalled(240),
    loans.Recalling(241),
    inspection.Inspect(242, 243, 244, b"m" * 16, 245, 4, b"\0name", 246, 247),
    inspection.SampleReads(248),
    inspection.ReadSample(250, [b"\0name"], [249]),
    inspection.SlowCall("web1/17", "put", b"\0name", 251, 252, 253, 254),
    submissions.Submit(1, 2, 3, ATOMIC_NAMES * 2, [CALL, CALL]),
    submissions.SubmittedAccept(
        *(4, 5, 6, bytes(16), [BALLOT], ATOMIC_ROWS, [b"record"]),
        [atomic.encode_outcome(True, 7, b"", 8)],
    ),
    m.JoinRequest(1, "shop", bytes(16), "a:7401", "north", 2, 512, 3, True, "b:7401", "eu"),
    regions.Relay(4, 5, 6, bytes(16), [SENDER], ROWS, [b"one", b"two"], True),
    regions.RelayAccept(4, 5, 6, bytes(16), [SENDER], [BALLOT], ATOMIC_ROWS, [b"record"]),
    regions.DropRegion(4, "us"),
    WantLevel(13),
    m.FetchHints(9, 2, 3000, [b"\x00\x03\x01\x00k1"]),
    stops.HintsLeft(7, 120),
    trees.CompareRanges(1, 2, 3, [7], 4, b"", ROWS[1], b"\x00\x03", [b"k"], [U64 - 1, 0]),
    trees.DifferingRanges(1, [0, 15]),
    trees.StillReading(1, 2000),
    m.Renewal(43, 44, 45, PEERS[0], ROWS, [b"record 1", b"record 2"], 46),
    blocks.SourceCopied([3, 4], [7, 9]),
    stops.GivenUp(b"d" * 16, 1),
    RaiseLevel(1, 2, 3, 15),
    LevelWanted(1, 4),
    ranges.ListRange(1, 2, 3, 0, [b"\0prefix"], b"a", b"z", True, 20, 4),
    ranges.RangeListed(1, [b"c", b"b"], b"b", [b"c"], [b"record"]),
    ranges.FetchRange(1, 2, 3, ROWS[:1], b"", b"", False, 20, 4),
    ranges.RangeFetched(1, [b"b"], b"", [b"b"]),
    m.WantRegrouping(),
    m.RegroupingRound(7),
    m.WantN(1, 6, 7),
    vitals.StoreRoom(900, 1000, [0, 3], [5], [5, 6], [200, 400]),
    vitals.OwnFault("is in doubt", True),
    stops.QuorumThen(b"d" * 16, 4),
    FenceRequest(1, 2, 3, b"users", 4, False),
    FenceReply(1, True),
    WantFence(5, b"users", 4, True),
    SnapshotRequest(1, 2, 3, b"d" * 16, 4, 5, b"s" * 8, 250, [0, 3], b"a", [b"\0\0\1\x80k"]),
    SnapshotReply(1, 0, b"s" * 8, 2, True, [b"f" * 16, b""], b"z", [b"\0\0\1\x80k"], [b"r"]),
    trees.DamagedCopy(1, [b"\0\3"], [b"\0\4"]),
)

MODEST: tuple[Message, ...] = (
    m.Replicate(0, 0, 0, [], [], m.REPAIR),
    m.Fetch(0, 0, 0, ROWS, [], m.REPAIR),
    m.Fetched(0, []),
    m.Refused(0, 0, ""),
    m.PutRequest(0, 0, 0, 0, False, True, 0, NAMES, [b"", b""], []),
    m.PutDone(0, 0, 0, [], True, [], [], []),
    m.GetDone(0, 0, 0, [], [b"record", b""], []),
    m.Failed(0, 0, 0, 0, [], ""),
    trees.CompareLeaves(0, 0, 0, [], b""),
    trees.Differing(0, []),
    trees.CompareKeys(0, 0, 0, [], 0, b"", b"", [], []),
    trees.Compared(0, b"", [], []),
    rounds.Round(0, 0, 0, 0, [1, 2], []),
    rounds.BusyRound(0, 0, 0, 0, [1, 2], [], []),
    rounds.Agreed(0, []),
    rounds.Horizons(0, 0, [], [], [], []),
    m.CopyReport(0, 0, [], []),
    trees.SameRoots(0, []),
    votes.RingPromise(0, BALLOTS[0], votes.NO_BALLOT, b""),
    m.RecoverState(0, [], b""),
    m.ManageRequest(0, 0, 0, 0, []),
    m.Scan(0, 0, 0, False, bytes(2), 0, b""),
    m.Scanned(0, bytes(2), [], []),
)
"""Empty where a message may be."""

_READER = frame.FrameReader()
"""One for all tests, as a node has one for all frames: nothing bad may stay in it."""


def pack(*messages: Message) -> bytes:
    """A frame of messages."""
    return frame.encode_frame(frame.head(TAG, SENDER), messages)


def pack_old(*messages: Message) -> bytes:
    """A frame for a process of 0.9.0."""
    return frame.encode_frame(frame.head(TAG, SENDER), messages, OLD_WRITERS)


def pack_body(body: object) -> bytes:
    """A frame of anything."""
    return frame.head(TAG, SENDER) + codec.encode(body)


def fields_of(message: Message) -> list[Any]:
    """A message as it travels: its tag, then its fields."""
    (fields,) = codec.decode(pack(message)[HEAD_BYTES:])
    return list(fields)


def unpack(data: bytes) -> list[Message]:
    """What is in a frame, checked."""
    frame.read_head(data)
    return _READER.messages(data)


# --- records --------------------------------------------------------------------------------------

A, B, C = (Actor(letter * 8) for letter in (b"a", b"b", b"c"))

STATE = KeyState(
    (
        Version(Dot(A, 100), b"first"),
        Version(Dot(A, 2**63), b"", tombstone=True),
        Version(Dot(B, 300), b"third value", expires_ms=1_800_000_000_000),
    ),
    {A: U64 - 1, B: 300, C: 1},
)
"""Two versions of one actor, one of another, none of a third."""

_HEAD = Struct(">BBHH")
_ENTRY = Struct(">8sQ")
_VERSION = Struct(">8sQBQI")

Entries = Sequence[tuple[bytes, int]]
RawVersion = tuple[bytes, int, int, int, int]
"""Actor, time, flags, expires_ms, length."""


def raw_record(
    context: Entries,
    versions: Sequence[RawVersion],
    values: bytes = b"",
    version: int = 1,
    zero: int = 0,
) -> bytes:
    """The layout of a record written out once more, for any content, good or bad."""
    head = _HEAD.pack(version, zero, len(versions), len(context))
    entries = b"".join(_ENTRY.pack(*entry) for entry in context)
    return head + entries + b"".join(_VERSION.pack(*one) for one in versions) + values


WALLS = st.integers(0, 5)


@st.composite
def states(draw: st.DrawFn) -> KeyState:
    """Any state with a few siblings, also of the same actor."""
    actors = st.sampled_from([A, B, C]) | st.binary(min_size=8, max_size=8).map(Actor)
    times = st.integers(1, 6) | st.integers(1, U64 - 1)
    context = draw(st.dictionaries(actors, times, max_size=4))
    versions = []
    for actor, last in context.items():
        for time in draw(st.sets(st.integers(1, last), max_size=2)):
            tombstone = draw(st.booleans())
            value = b"" if tombstone else draw(st.binary(max_size=3))
            expires_ms = draw(WALLS | st.integers(0, U64 - 1))
            versions.append(Version(Dot(actor, time), value, tombstone, expires_ms))
    return KeyState(tuple(sorted(versions)), context)
