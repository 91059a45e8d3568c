"""A former owner deletes a partition only when the present owners have its rows."""

import pytest

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.repair.range_transfer.handoff import FAILURES_LOGGED, RETRY_SECONDS
from dynamokv.protocol.replica import custody
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import MemberState
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Management
from dynamokv.wire.messages.blocks import SourceCopied
from dynamokv.wire.messages.rounds import Agreed, Round, RoundStep
from tests.protocol.fakes import Store
from tests.protocol.membership.changing_ring import ChangingRing, core_of, fill, in_order
from tests.protocol.repair.range_transfer.copying import NEW, PARTITION, Copying, moving_ring
from tests.protocol.single_node import ELSE, NOW, of, only, record
from tests.testing.simulation.clusters import held, put, values

JOINT = moving_ring(joint=True)
SETTLED = JOINT.settled([PARTITION])
FORMER, OWNERS = JOINT.owners[PARTITION][2], SETTLED.owners[PARTITION]
VALUE = record((ELSE, NOW - 9, b"value"))


def row(number, partition=PARTITION):
    return row_keys.row_key(partition, row_keys.name_of(b"", b"%05d" % number))


KEYS, LATE = [row(0), row(1)], row(2)


class Former(Copying):
    """The owner that gives ``PARTITION`` up. It starts in this ring, with these rows."""

    owners_have_all = False

    def __init__(self, ring=SETTLED, rows=KEYS, **settings):
        store = Store()
        store.rows.update(dict.fromkeys(rows, VALUE))
        super().__init__(ring, node_id=FORMER, store=store, **settings)

    def pages(self, seconds=0.1):
        sends = of(e.Send, self.settle(seconds))
        return {it.peer: it.message for it in sends if type(it.message) is m.Replicate}

    def take(self, pages, *takers):
        """These owners acknowledge their pages, and the others refuse them."""
        for owner, page in pages.items():
            refusal = m.Refused(page.id, m.RefusedReason.STORAGE, "no room")
            self.receive(owner, m.Replicated(page.id) if owner in takers else refusal)

    def kept(self):
        return [key for key in (*KEYS, LATE) if key in self.store.rows]


def copied_in_the_move(version=JOINT.versions[PARTITION], written=(LATE,)):
    """It has taken writes in the joint phase, and the new owner has reported its copy."""
    former = Former(moving_ring())
    former.learn(JOINT)
    former.settle()
    for key in written:
        former.receive(OWNERS[0], m.Replicate(1, JOINT.epoch, 0, [key], [VALUE]))
        former.durable()
    former.receive(NEW, SourceCopied([PARTITION], [version]))
    return former


def test_the_rows_stay_until_an_owner_has_them():
    """Writes at ANY that a cut-off owner had acknowledged were deleted at its return."""
    former = Former()
    pages = former.pages()
    assert [pages[owner].keys for owner in OWNERS] == [KEYS] * 3
    former.take(pages)
    assert not former.pages(RETRY_SECONDS / 2)
    assert former.kept() == KEYS
    former.take(former.pages(RETRY_SECONDS), OWNERS[1])
    former.settle()
    assert former.kept() == []


def test_after_a_copy_only_the_writes_of_the_joint_phase_are_sent():
    former = copied_in_the_move(written=(LATE, LATE))
    former.learn(SETTLED)
    pages = former.pages()
    assert pages[NEW].keys == [LATE]
    assert not former.state.custody.is_empty
    former.take(pages, NEW)
    former.settle()
    assert former.kept() == []


def test_a_noted_write_that_the_disk_has_refused_is_not_sent():
    former = copied_in_the_move(written=(LATE, row(3)))
    del former.store.rows[LATE]
    former.learn(SETTLED)
    assert former.pages()[NEW].keys == [row(3)]


def test_a_full_page_leaves_other_partitions_to_the_next(monkeypatch):
    monkeypatch.setattr(limits, "HINT_PAGE_BYTES", len(VALUE))
    former = Former(rows=[*KEYS, row(0, PARTITION + 1)])
    former.state.custody.proofs[PARTITION + 1] = custody.MoveProof()
    former.state.custody.owed = lambda: [PARTITION, PARTITION + 1]
    assert [page.keys for page in former.pages().values()] == [KEYS[:1]] * 3


def test_without_such_writes_nothing_is_sent():
    former = copied_in_the_move(written=())
    former.learn(SETTLED)
    assert not former.pages()
    assert former.kept() == []


def test_the_report_of_another_phase_proves_nothing():
    former = copied_in_the_move(version=JOINT.epoch - 1)
    former.receive(NEW, SourceCopied([PARTITION + 1], [JOINT.epoch]))
    former.learn(SETTLED)
    assert former.pages()[NEW].keys == [*KEYS, LATE]


def test_the_report_of_a_lost_successor_proves_nothing():
    former = copied_in_the_move()
    former.learn(SETTLED.marked(NEW, MemberState.LOST))
    assert [page.keys for page in former.pages().values()] == [[*KEYS, LATE]] * 2


def test_a_restart_in_the_joint_phase_forgets_what_was_written():
    former = Former(JOINT)
    former.receive(NEW, SourceCopied([PARTITION], [JOINT.versions[PARTITION]]))
    former.learn(SETTLED)
    assert former.pages()[NEW].keys == KEYS


def test_too_many_writes_to_note_send_the_whole_partition(monkeypatch):
    monkeypatch.setattr(custody, "NOTED_KEYS_MAX", 1)
    former = copied_in_the_move(written=(LATE, row(3), row(4)))
    former.learn(SETTLED)
    assert former.pages()[NEW].keys == [*KEYS, LATE, row(3), row(4)]


def test_a_large_partition_goes_page_by_page():
    keys = [*map(row, range(limits.COLLECT_STEP_ROWS + 1))]
    former, taken = Former(rows=[*keys, row(0, PARTITION + 1)]), []
    former.state.custody.proofs[PARTITION + 1] = custody.MoveProof()
    while keys[0] in former.store.rows:
        pages = former.pages()
        taken += pages[NEW].keys if pages else []
        former.take(pages, *OWNERS)
    assert taken == keys


def test_atomic_keys_and_damaged_records_are_not_sent():
    """A majority has each atomic write. An owner would refuse the page of a damaged record."""
    atomic = row_keys.row_key(PARTITION, row_keys.atomic_name(b"", b"counter"))
    former = Former(rows=[*KEYS, atomic])
    former.store.rows[KEYS[0]] = b"no record"
    assert former.pages()[NEW].keys == KEYS[1:]


def test_rows_that_cannot_be_read_stay():
    former = Former()
    former.store.disk.damaged = {KEYS[0]}
    assert not former.pages()
    assert not former.state.custody.is_empty
    former.store.disk.damaged = set()
    assert former.pages(2 * RETRY_SECONDS)[NEW].keys == KEYS


def test_the_answer_of_an_owner_that_has_changed_is_no_receipt():
    former = Former()
    pages = former.pages()
    former.learn(SETTLED.begun({PARTITION: (*OWNERS[:2], FORMER)}))
    former.take(pages, *OWNERS)
    assert former.pages()[NEW].keys == KEYS
    assert not former.state.ring.holds(PARTITION), "its next copy waits too"


@pytest.mark.slow
def test_a_handoff_that_fails_for_long_is_logged_once():
    former = Former()
    for owner in OWNERS:
        former.step(e.PeerDown(owner))
    effects = former.settle(2 * FAILURES_LOGGED * RETRY_SECONDS)
    assert len({id(it) for it in of(e.Report, effects) if "keeps its rows" in it.text}) == 1


@pytest.mark.slow
def test_an_owner_that_is_silent_does_not_hold_the_rows_back():
    former = Former()
    pages = former.pages()
    former.take({it: pages[it] for it in OWNERS[:2]}, *OWNERS)
    former.step(e.PeerDown(NEW))
    former.settle()
    assert former.kept() == []


def test_no_tombstone_is_collected_before_the_rows_are_handed_off_and_deleted():
    """A restart between the two sent deleted values to a new owner that had no horizon yet."""
    """The owners would take the rows for deleted ones."""
    former = Former()
    pages = former.pages()

    def agreed():
        settle = Round(7, SETTLED.epoch, RoundStep.SETTLE, NOW, [PARTITION], [b""])
        return only(Agreed, former.receive(OWNERS[0], settle) + former.durable()).partitions

    assert agreed() == []
    former.take(pages, *OWNERS)
    assert (former.kept(), agreed()) == (KEYS, [])
    former.settle()
    assert (former.kept(), agreed()) == ([], [PARTITION])


def test_a_removed_member_sends_nothing():
    former = Former()
    former.learn(SETTLED.with_voters(OWNERS).marked(FORMER, MemberState.LOST))
    assert not former.pages()
    assert former.kept() == KEYS


def test_a_new_owner_reports_its_copy_to_the_former_one():
    new = Copying(JOINT)
    new.settle()
    new.equals(*new.owners)
    reports = {
        it.peer: it.message for it in of(e.Send, new.settle()) if type(it.message) is SourceCopied
    }
    report = SourceCopied([PARTITION], [JOINT.versions[PARTITION]])
    assert reports == {FORMER: report}


# --- whole rings ----------------------------------------------------------------------------------


@pytest.mark.slow
def test_moves_of_a_healthy_ring_send_nothing_twice():
    ring = ChangingRing(4, partitions=8)
    ring.cluster.run(1.0)
    newcomer = ring.start("n5")
    ring.cluster.run_until(lambda: newcomer.ready and ring.settled(), 60, every=0.1)
    leaving = in_order(ring)[-1]
    assert ring.result(leaving, ring.call(leaving, Management.LEAVE, leaving.address)) == {}
    assert core_of(leaving).life.has_handed_over
    assert not any(it.state.counters["rows_handed_off"] for it in ring.members)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["none", "restart", "full disk"])
def test_writes_without_hints_survive_joins_during_a_cut(fault):
    """They were acknowledged before the cut was noticed, and the moves went on without them."""
    ring = ChangingRing(5, partitions=8)
    ring.cluster.run(3.0)
    *ring.members, alone = in_order(ring)
    ring.cluster.network.partition([alone.address], [it.address for it in ring.members])
    keys = [key for key in map(str, range(40)) if alone.state.ring.owns(b"\0" + key.encode())]
    for key in keys:
        put(ring.cluster, alone, key, "kept", level=Consistency.ONE)
    assert alone.state.hints.total < 2 * len(keys), "some writes have no hints"
    newcomers = [ring.start(name) for name in ("n6", "n7", "n8")]
    ring.cluster.network.partition([alone.address], [it.address for it in newcomers])
    ring.cluster.run_until(lambda: all(it.ready for it in newcomers), 90, every=0.1)
    if fault == "full disk":
        fill(ring, alone)  # It cannot store the new topology, for which the handoff waited.
    elif fault == "restart":
        ring.kill(alone)
        alone = ring.back(alone)
    ring.cluster.network.heal()
    ring.cluster.run(8.0)
    assert alone.state.counters["rows_handed_off"]
    assert all(held(alone, key) for key in keys) == (fault == "full disk")
    assert [values(ring.cluster, ring.members[0], key) for key in keys] == [["kept"]] * len(keys)


@pytest.mark.slow
def test_a_leave_ends_only_after_the_handoff():
    ring = ChangingRing(4, partitions=8)
    *ring.members, leaving = in_order(ring)
    handoff = core_of(leaving).handoff
    handoff._send = lambda *_: []
    ticket = ring.call(leaving, Management.LEAVE, leaving.address)
    ring.cluster.run_until(lambda: not leaving.state.ring.owns_data, 30, every=0.1)
    ring.cluster.run(3.0)
    assert ticket not in leaving.replies
    del handoff._send
    assert ring.result(leaving, ticket) == {}
