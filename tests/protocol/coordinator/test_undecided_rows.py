"""A page never shows a proposal for an atomic key as if it had been chosen."""

import pytest

from dynamokv.protocol.coordinator.undecided_rows import marked
from dynamokv.records import record as records
from dynamokv.records.keys import atomic_name, name_of, partition_of, partition_range
from dynamokv.wire import messages as m
from tests.protocol.coordinator.test_agreed_pages import END, X, agree, filled, write
from tests.protocol.coordinator.test_scan import NEW, ask, bare
from tests.protocol.single_node import SingleNode, reply, sent

TEA, PLAIN = atomic_name(b"stock", b"tea"), name_of(b"stock", b"tea")
VALUE = records.encode_over(None, X, 5, b"", tombstone=False, expires_ms=0)
DELETED = records.encode_over(VALUE, X, 6, b"", tombstone=True, expires_ms=0)


def listed(lone, merged, copy, name=TEA, member=None, for_backup=False):
    """The marked record, if any, after an owner has answered with this copy."""
    key = lone.state.ring.locate(name)[0]
    answer = m.Scanned(0, END, [key], [copy]) if copy else m.Scanned(0, END, [], [])
    answers = {member or lone.peers[0]: answer}
    return marked(lone.state, {key: merged}, answers, for_backup=for_backup).get(key)


@pytest.mark.parametrize(("merged", "copy"), [(DELETED, VALUE), (VALUE, records.ABSENT)])
def test_a_mark_changes_nothing_that_an_older_client_shows(merged, copy):
    found = listed(SingleNode(), merged, copy)
    records.check(found)
    assert not records.are_single([found])
    assert records.has_value(found)
    assert records.latest_value(found, 100) == records.latest_value(merged, 100)


def test_a_backup_finds_the_row_alive_and_changed_each_time():
    lone = SingleNode()
    first = listed(lone, DELETED, VALUE, for_backup=True)
    assert records.live_values(first, lone.state.clock.wall_ms())
    lone.after(0.01)
    assert listed(lone, DELETED, VALUE, for_backup=True) != first


def test_other_rows_are_not_marked():
    lone = SingleNode()
    assert not listed(lone, VALUE, VALUE)
    assert not listed(lone, DELETED, records.ABSENT)
    assert not listed(lone, DELETED, VALUE, name=PLAIN)
    assert not listed(lone, VALUE, records.ABSENT, member=b"no owner of it..")


def ask_from(lone, key):
    return ask(lone, partition_range(partition_of(key))[0])


@pytest.mark.parametrize("stage", ["queued", "stored", "damaged"])
def test_a_proposal_that_arrives_after_the_comparison_is_not_listed_from_one_copy(stage):
    lone, (key,) = filled(names=[TEA])
    effects = ask_from(lone, key)
    write(lone, [TEA], NEW)
    if stage != "queued":
        lone.durable()
    if stage == "damaged":
        lone.store.disk.damaged.add(key)
    assert sent(m.Scan, agree(lone, effects))


def test_an_ordinary_write_after_the_comparison_is():
    lone, (key,) = filled(names=[PLAIN])
    effects = ask_from(lone, key)
    write(lone, [PLAIN], NEW)
    lone.durable()
    assert reply(agree(lone, effects)).records == bare(NEW)
