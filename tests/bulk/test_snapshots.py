"""The atomic keys of a backup or an export are of one instant, or it says that they are not."""

import io
import json
import math
import threading
from collections import Counter

import pytest

from dynamokv import Index, NoSnapshot, QuorumError, backup
from dynamokv.api.atomic.pacing import within_rate
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.bulk import attempts, snapshot
from dynamokv.bulk.pace import Pacer
from dynamokv.protocol.repair.anti_entropy.scheduler import AntiEntropyScheduler
from dynamokv.protocol.repair.hinted_handoff.delivery import HintDelivery
from dynamokv.protocol.repair.range_transfer.incoming_partitions import IncomingPartitions
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import COMMIT, RELEASE
from dynamokv.wire.messages.snapshots import SnapshotLoss, SnapshotStep
from tests.api.atomic.callers import SteppedCaller

pytestmark = pytest.mark.slow

ACCOUNTS = {f"account-{number}": 100 for number in range(24)}


class Steps:
    """Records the steps of all snapshots. ``change`` may replace each reply."""

    def __init__(self, monkeypatch):
        self.sent, self.change, send = [], lambda _, reply: reply, snapshot._send

        def recording(requests):
            self.sent += requests
            replies = yield from send(requests)
            return {it.member: self.change(it, replies[it.member]) for it in requests}

        monkeypatch.setattr(snapshot, "_send", recording)
        monkeypatch.setattr(attempts, "FIRST_WAIT_SECONDS", 0.001)

    def count(self, step):
        return sum(it.step == step for it in self.sent)

    def lose(self, step, when=lambda: True):
        def change(request, reply):
            is_lost = request.step == step and when()
            return reply._replace(loss=SnapshotLoss.NO_ROOM) if is_lost else reply

        self.change = change


@pytest.fixture
def steps(monkeypatch):
    return Steps(monkeypatch)


@pytest.fixture
def bank(kv, small_files):
    bank = kv.atomic("bank")
    bank.batch_put(ACCOUNTS).raise_for_errors()
    return bank


def restored(place, bucket="bank", **options):
    with Ring(1, partitions=4) as other:
        backup.restore(other[0], place, **options)
        return dict(other[0].atomic(bucket).items())


def exported(kv, **options):
    backup.export_to(kv, file := io.BytesIO(), **options)
    return [(it["key"], it["value"]) for it in map(json.loads, file.getvalue().splitlines())]


def upheaval(bank):
    """A ``progress`` whose first call changes, deletes and adds keys."""

    def change(_):
        if "new" not in bank:
            bank.batch_put(dict.fromkeys([*ACCOUNTS, "new"], 0)).raise_for_errors()
            bank.batch_delete([*ACCOUNTS][::3])

    return change


@pytest.mark.parametrize("case", ["client", "member", "member down", "incremental"])
def test_a_backup_shows_no_later_write(ring, kv, bank, tmp_path, case):
    if case == "incremental":
        backup.create(kv, tmp_path)
        bank.batch_put(dict.fromkeys([*ACCOUNTS][::2], 100))
    if case == "member down":
        ring.crash("n1")
    made = backup.create(ring[2] if case == "member" else kv, tmp_path, progress=upheaval(bank))
    assert restored(tmp_path) == ACCOUNTS
    assert (made.consistent, backup.find(tmp_path)[-1].consistent) == (True, True)
    assert (len(made), len(backup.find(tmp_path)[-1])) == (6, 5), "programs unpack them"
    backup.create(kv, tmp_path)
    assert restored(tmp_path) == dict(bank.items()) != ACCOUNTS


@pytest.mark.parametrize("is_cut", [False, True])
def test_regions_have_one_snapshot(tmp_path, small_files, is_cut):
    """After a cut, the first region has the casting vote."""
    with Ring(2, regions=["eu", "us"], n=1, partitions=8) as ring:
        kv = ring.nodes_in("eu")[0]
        kv.atomic("bank").batch_put(ACCOUNTS).raise_for_errors()
        if is_cut:
            ring.cut_off("us")
            ring.advance(10)
        assert backup.create(kv, tmp_path, progress=upheaval(kv.atomic("bank"))).consistent
    assert restored(tmp_path) == ACCOUNTS


@pytest.mark.parametrize("bucket", [None, "bank"])
def test_an_export_shows_no_later_write(kv, bank, bucket, caplog):
    assert dict(exported(kv, bucket=bucket, progress=upheaval(bank))) == ACCOUNTS
    assert not caplog.records


def test_the_definitions_of_indexes_belong_to_the_instant(kv, bank, tmp_path):
    bank.batch_put({key: {"desk": key} for key in ACCOUNTS})
    bank.create_index(Index("desk", field="desk", unique=True))
    backup.create(kv, tmp_path, progress=lambda _: bank.drop_index("desk"))
    with Ring(1, partitions=4) as other:
        backup.restore(other[0], tmp_path)
        assert [it.name for it in other[0].atomic("bank").indexes()] == ["desk"]


@pytest.mark.parametrize("stale", range(3))
def test_a_stale_owner_hides_no_write(ring, kv, bank, tmp_path, monkeypatch, stale):
    for repair in (AntiEntropyScheduler, HintDelivery):
        monkeypatch.setattr(repair, "tick", lambda *_: [])
        monkeypatch.setattr(repair, "due", property(lambda _: math.inf, lambda *_: None), False)
    backup.create(kv, tmp_path)
    others = [it for it in ring if it is not ring[stale]]
    ring.partition([ring[stale]], others)
    upheaval(others[0].atomic("bank"))(None)
    expected = dict(others[0].atomic("bank").items())
    ring.heal()
    ring.advance(3)
    assert backup.create(kv, tmp_path).consistent
    assert restored(tmp_path) == expected


def test_a_write_that_one_source_has_is_left_out_if_it_failed(ring, tmp_path, monkeypatch):
    """The other owners go on with the earlier value, so the key was never deleted."""
    take = snapshot.RingSnapshot.take
    lone, *others = sorted(ring, key=lambda it: it.session.process.state.node_id)
    lone.atomic("bank").put("kept", 1)
    ring.partition([lone], others)
    with pytest.raises(QuorumError):
        lone.atomic("bank").delete("kept", timeout=2)

    def take_then_outvote(self, pause_ms):
        take(self, pause_ms)
        ring.partition([lone], others)
        ring.advance(3)
        assert others[0].atomic("bank").get("kept") == 1
        ring.heal()

    monkeypatch.setattr(snapshot.RingSnapshot, "take", take_then_outvote)
    ring.partition([lone, others[0]], [others[1]])
    ring.advance(0.5)
    backup.create(others[0], tmp_path)
    assert restored(tmp_path) == {"kept": 1}


def test_all_members_are_paused_before_any_is_resumed(kv, bank, tmp_path, steps):
    backup.create(kv, tmp_path)
    assert [it.step for it in steps.sent[:6]] == [SnapshotStep.PAUSE] * 3 + [
        SnapshotStep.RESUME
    ] * 3


@pytest.mark.parametrize("fault", ["ran out", "other version"])
def test_members_that_left_the_pause_or_know_other_owners_are_not_read(
    kv, bank, tmp_path, steps, fault
):
    def change(request, reply):
        if request.member != steps.sent[0].member:
            return reply
        if fault == "other version":
            return reply._replace(ring_version=reply.ring_version + 1)
        is_late = request.step == SnapshotStep.RESUME
        return reply._replace(loss=SnapshotLoss.PAUSE_RAN_OUT) if is_late else reply

    steps.change = change
    assert backup.create(kv, tmp_path).consistent
    read = {it.member for it in steps.sent if it.step > SnapshotStep.END}
    assert len(read - {steps.sent[0].member}) == len(read) == 2


def test_a_held_key_follows_its_primary_though_its_row_stays(kv, bank, tmp_path):
    """The primary lies in another bucket, which the export leaves out."""
    audit = kv.atomic("audit")

    def transfer(tx):
        tx[audit].put("count", 1)
        tx[bank].put("account-1", 150)
        tx[bank].delete("account-2")
        tx[bank].put("opened", 50)

    caller = SteppedCaller(kv, transfer).before(COMMIT)
    backup.create(kv, tmp_path)
    assert (restored(tmp_path), restored(tmp_path, "audit")) == (ACCOUNTS, {})
    caller.before(RELEASE)
    after = ACCOUNTS | {"account-1": 150, "opened": 50}
    del after["account-2"]
    assert dict(exported(kv, bucket="bank")) == after
    backup.create(kv, tmp_path, progress=lambda _: caller.finish())
    assert (restored(tmp_path), restored(tmp_path, "audit")) == (after, {"count": 1})


def test_ordinary_keys_need_no_pause(kv, tmp_path, steps, small_files, caplog):
    kv.bucket("plain").batch_put(ACCOUNTS)
    with kv.lock("a lock is no data"):
        made = backup.create(kv, tmp_path, progress=upheaval(kv.atomic("bank")))
    assert (made.keys, made.consistent) == (len(ACCOUNTS), True)
    assert dict(exported(kv, bucket="plain")) == ACCOUNTS
    assert (steps.sent, caplog.records) == ([], [])
    backup.create(kv, tmp_path)
    assert restored(tmp_path) == dict(kv.atomic("bank").items()) != {}


def test_a_restart_costs_an_attempt_whose_files_are_reused(ring, kv, bank, tmp_path, steps):
    restarted = []

    def restart(progress):
        if progress.keys > len(ACCOUNTS) // 2 and not restarted:
            restarted.append(progress)
            for name in ("n1", "n2"):
                ring.crash(name)
                ring.restart(name)

    made = backup.create(kv, tmp_path, progress=restart)
    assert steps.count(SnapshotStep.PAUSE) > 3
    assert made.read == made.keys == len(ACCOUNTS)
    assert restored(tmp_path) == ACCOUNTS


def test_a_join_costs_no_attempt(ring, kv, bank, tmp_path, steps):
    """Each partition that a source dropped ended the snapshot."""

    def join(progress):
        if len(ring) == 3:
            ring.add()
            upheaval(bank)(progress)
            ring.advance(5)
            assert not ring[0].status()["changes"]

    assert backup.create(kv, tmp_path, progress=join).consistent
    assert (steps.count(SnapshotStep.PAUSE), restored(tmp_path)) == (3, ACCOUNTS)


def test_a_member_that_leaves_is_no_source(ring, kv, bank, tmp_path, steps, monkeypatch):
    ring.add()
    leaver = min(ring, key=lambda it: it.session.process.state.node_id)
    monkeypatch.setattr(IncomingPartitions, "_check_done", lambda *_: False)
    with pytest.raises(TimeoutError):
        leaver.leave(timeout=2)
    assert backup.create(kv, tmp_path).consistent
    read = {it.member for it in steps.sent if it.step > SnapshotStep.END}
    assert read == {it.session.process.state.node_id for it in ring if it is not leaver}


def test_after_eight_losses_a_backup_is_kept_but_fails(kv, bank, tmp_path, steps, caplog):
    steps.lose(SnapshotStep.RECORDS)
    with pytest.raises(NoSnapshot, match="no room"):
        backup.create(kv, tmp_path)
    assert steps.count(SnapshotStep.PAUSE) == 3 * 8
    assert [it.consistent for it in backup.find(tmp_path)] == [False]
    assert restored(tmp_path, accept_no_snapshot=True) == ACCOUNTS
    assert [it for it in range(9) if f"attempt {it} of 8" in caplog.text] == [3, 4, 5, 6, 7, 8]
    steps.lose(None)
    made = backup.create(kv, tmp_path)
    assert (made.consistent, made.read) == (True, 0)


def test_backups_without_a_snapshot_displace_none_that_has_one(kv, bank, tmp_path, steps):
    oldest, *whole = (backup.create(kv, tmp_path).name for _ in range(3))
    steps.lose(SnapshotStep.RESUME)
    bank.batch_put(dict.fromkeys(ACCOUNTS, 0))
    with pytest.raises(NoSnapshot):
        backup.create(kv, tmp_path, keep=2)
    assert [it.consistent for it in backup.find(tmp_path)] == [True, True, True, False]
    torn = []
    for amount in (1, 2):
        bank.batch_put(dict.fromkeys(ACCOUNTS, amount))
        torn.append(backup.create(kv, tmp_path, keep=2, accept_no_snapshot=True))
    assert (torn[0].pruned, torn[0].consistent) == ([oldest], False)
    assert [it.name for it in backup.find(tmp_path)] == whole + [it.name for it in torn]
    backup.verify(tmp_path, name=whole[0])
    steps.lose(None)
    assert backup.create(kv, tmp_path, keep=2).pruned == [whole[0], torn[0].name]


def test_a_source_that_has_lost_a_snapshot_is_passed_over(kv, bank, tmp_path, steps):
    """All eight attempts chose the same full member, though the other two had room."""

    def change(request, reply):
        is_lost = (request.member, request.step) == (steps.sent[0].member, SnapshotStep.HEADS)
        return reply._replace(loss=SnapshotLoss.NO_ROOM) if is_lost else reply

    steps.change = change
    assert backup.create(kv, tmp_path).consistent
    assert steps.count(SnapshotStep.PAUSE) == 2 * 3


def test_an_export_that_loses_its_snapshot_has_each_key_once(kv, bank, steps, caplog):
    kv.batch_put(plain := {f"key-{number}": number for number in range(20)})
    told = []
    steps.lose(SnapshotStep.RECORDS, lambda: told and told[-1].keys > 10)
    found = exported(kv, progress=told.append, accept_no_snapshot=True)
    assert sorted(found) == sorted((ACCOUNTS | plain).items())
    assert (steps.count(SnapshotStep.PAUSE), "no snapshot" in caplog.text) == (3, True)
    told.clear()
    with pytest.raises(NoSnapshot):
        exported(kv, progress=told.append)


def test_an_export_begins_again_before_its_first_entry(kv, bank, steps):
    steps.lose(SnapshotStep.RECORDS, lambda: steps.count(SnapshotStep.PAUSE) == 3)
    assert dict(exported(kv)) == ACCOUNTS


@pytest.mark.parametrize("is_export", [False, True])
def test_an_interrupt_ends_the_snapshot(kv, bank, tmp_path, steps, is_export):
    def interrupt(_):
        raise KeyboardInterrupt

    task, place = (backup.export_to, io.BytesIO()) if is_export else (backup.create, tmp_path)
    with pytest.raises(KeyboardInterrupt):
        task(kv, place, progress=interrupt)
    assert steps.count(SnapshotStep.END) == 3


def test_a_slow_callback_renews_the_snapshot(ring, kv, bank, tmp_path, steps, monkeypatch):
    monkeypatch.setattr(snapshot, "RENEW_SECONDS", 0.5)
    renewals = []

    def slowly(_):
        renewals.append(steps.count(SnapshotStep.RESUME))
        ring.advance(0.6)

    backup.create(kv, tmp_path, progress=slowly)
    assert len({*renewals}) == len(renewals) > 2


def test_a_thread_renews_the_snapshot_while_its_reader_is_blocked(kv, bank, monkeypatch):
    renewed = threading.Event()
    held = snapshot.RingSnapshot(kv, Pacer(kv, 1), Counter())
    monkeypatch.setattr(snapshot, "RENEW_SECONDS", 0.01)
    monkeypatch.setattr(Internals, "allows_threads", lambda _: True)
    monkeypatch.setattr(held, "keep_alive", lambda: held.fingerprints and renewed.set())
    held.take(250)
    assert renewed.wait(30)
    held.close()


def test_a_busy_member_slows_the_reader(kv, bank, steps):
    waits = []
    held = snapshot.RingSnapshot(kv, Pacer(kv, 0.5, waits.append), Counter())
    held.take(250)
    assert (len([*held.heads(b"", ())]), waits) == (len(ACCOUNTS), [])
    steps.change = lambda _, reply: reply._replace(busy=True)
    assert len([*held.heads(b"", ())]) == len(ACCOUNTS)
    assert waits


@pytest.mark.parametrize("limit", ["1/s", "1KiB/s"])
@pytest.mark.parametrize("is_client", [False, True])
def test_a_rate_limit_slows_a_backup_and_costs_no_snapshot(
    ring, kv, bank, tmp_path, steps, monkeypatch, limit, is_client
):
    """Pages wait for the limit. The other steps are never refused, so they prolong no pause."""
    refused, waits = set(), []

    def note(request, reply):
        if type(reply) is m.Failed:
            refused.add(request.step)
        return reply

    def counted(call, wait):
        return within_rate(call, lambda *refusal: waits.append(refusal) or wait(*refusal))

    steps.change = note
    monkeypatch.setattr("dynamokv.bulk.pace.within_rate", counted)
    for member in ring:
        member.limit_rate(limit)
    assert backup.create(kv if is_client else ring[0], tmp_path).consistent
    assert waits
    assert not refused
    assert (steps.count(SnapshotStep.PAUSE), restored(tmp_path)) == (3, ACCOUNTS)


def test_a_value_on_which_the_sources_agree_travels_once(kv, bank, steps):
    assert dict(exported(kv)) == ACCOUNTS
    asked = [key for it in steps.sent if it.step == SnapshotStep.RECORDS for key in it.keys]
    assert len(asked) == len(ACCOUNTS)
