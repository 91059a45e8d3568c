"""A batch takes keys to another coordinator than their first owner. No put overtakes another."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.records.context import NOTHING_SEEN
from dynamokv.records.keys import name_of
from dynamokv.wire import messages as m
from tests.protocol.single_client import Asking
from tests.protocol.single_node import put_request, sent


class Writer(Asking):
    """A client, and a name for each first owner."""

    def __init__(self):
        super().__init__()
        names = (name_of(b"", b"%d" % number) for number in range(99))
        by_owner = {first_owner(self.client.state, it): it for it in names}
        self.owners, self.names = [*by_owner], [*by_owner.values()]

    def put(self, ticket, *keys):
        request = put_request(names=[self.names[it] for it in keys], values=[b"v"] * len(keys))
        return self.target(self.step(e.Request(ticket, request)))

    def target(self, effects):
        [(owner, message)] = sent(m.PutRequest, effects).items()
        return self.owners.index(owner), message.id

    def answer(self, owner, id):
        self.receive(self.owners[owner], m.PutDone(id, 1, 2, [], False, [], [b""], []))

    def refuse(self, owner, id):
        refusal = m.Refused(id, m.RefusedReason.NOT_READY, "not ready yet")
        return self.target(self.receive(self.owners[owner], refusal))


@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.parametrize(("earlier", "later"), [((0, 1), (1,)), ((0,), (1, 0))])
def test_a_put_follows_an_earlier_one_until_that_is_answered(earlier, later, is_cancelled):
    writer = Writer()
    first = writer.put(1, *earlier)
    if is_cancelled:
        writer.step(e.Forget(1))
    second = writer.put(2, *later)
    assert (first[0], second[0], writer.put(3, 2)[0]) == (0, 0, 2)
    writer.answer(*first)
    writer.answer(*second)
    assert writer.put(4, *later)[0] == 1
    assert not writer.client.state.requests.cancelled_puts


@pytest.mark.parametrize("key", [1, 2])
def test_refused_puts_of_a_key_go_on_to_the_same_owner(key):
    writer = Writer()
    first, second = writer.put(1, 0, key), writer.put(2, key)
    assert writer.refuse(*first)[0] == writer.refuse(*second)[0]


@pytest.mark.parametrize("is_answered", [True, False])
def test_a_sibling_waits_for_a_put_that_would_replace_it_if_reissued(is_answered):
    writer = Writer()
    blind = writer.put(1, 0, 1)
    sibling = put_request(names=[writer.names[1]], contexts=[NOTHING_SEEN])
    for ticket, put in (2, sibling), (3, put_request(names=sibling.names)):
        assert not sent(m.PutRequest, writer.step(e.Request(ticket, put)) + writer.after(0.01))
    if is_answered:
        writer.answer(*blind)
    sends = [it.message for it in writer.after(0.01 if is_answered else 0.3) if type(it) is e.Send]
    assert [it.contexts for it in sends if type(it) is m.PutRequest] == [sibling.contexts, []]


def test_a_blocking_put_does_not_pass_a_batch_on_its_own_connection():
    writer = Writer()
    batch, put = writer.put(1, 0, 1), put_request(names=[writer.names[1]])
    assert writer.client.attempt(put) is None
    writer.answer(*batch)
    assert writer.client.attempt(put).owners[0] == writer.owners[1]
