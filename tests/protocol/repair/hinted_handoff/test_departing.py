"""The hints of a member that leaves, and owns nothing any more."""

from dynamokv.protocol.base import effects as e
from dynamokv.ring.record import MemberState
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages.rounds import Agreed, Round, RoundStep
from tests.protocol.repair.hinted_handoff.hint_holder import LATER, OLD, Holder
from tests.protocol.single_node import NOW, only, sent
from tests.ring.records import owned_by
from tests.testing.simulation.clusters import put_of


def departing(hints):
    holder = Holder()
    if hints:
        holder.keep(hints)
    record = owned_by(holder.topology, *holder.state.ring.owners[holder.partition])
    holder.learn(record.marked(holder.me, MemberState.LEAVING))
    holder.after(LATER)
    holder.durable()
    return holder


def test_a_hint_that_arrives_just_before_the_end_is_refused():
    holder = departing(0)
    assert only(m.Refused, holder.hint(OLD)).reason == m.RefusedReason.NOT_READY
    assert holder.state.hints.add_data(holder.target, [holder.key], [OLD]) is None


def test_a_page_that_one_member_calls_outdated_goes_to_the_next():
    """The refusal of a member that does not own the key proves no deletion."""
    holder = departing(1)
    first, second, *_ = [
        it for it in holder.state.ring.member_ids if it not in (holder.me, holder.target)
    ]
    for peer in (first, second):
        holder.peer_up(peer)
    page = sent(m.Hint, holder.after(LATER))[first]
    holder.receive(first, m.Refused(page.id, m.RefusedReason.OUTDATED, "too old"))
    page = sent(m.Hint, holder.after(LATER))[second]
    assert (page.target, page.records) == (holder.target, [OLD])
    holder.receive(second, m.Replicated(page.id))
    assert holder.kept() == []


def test_it_agrees_to_no_horizon():
    """A round could miss a hint that goes to a member which has already been asked."""
    holder = departing(0)
    settle = Round(9, holder.state.ring.epoch, RoundStep.SETTLE, NOW, [holder.partition], [b"root"])
    holder.receive(holder.asker, settle)
    assert only(Agreed, holder.durable()).partitions == []


def test_unreadable_hints_do_not_count_as_handed_on():
    holder = departing(1)
    holder.store.disk.damaged.update(holder.kept())
    assert not holder.state.hints.is_empty


def test_it_coordinates_no_write_in_place_of_the_owners():
    holder = departing(0)
    holder.peer_up(holder.asker)
    request = put_of("key", "value", Consistency.ANY)
    failed = only(m.Failed, holder.step(e.StandIn(e.Origin(holder.asker, 9), request)))
    assert "leaving" in failed.detail
    assert holder.kept() == []
