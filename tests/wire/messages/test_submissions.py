"""The messages of a write in one round trip stand for the older ones without any loss."""

import pytest

from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Accept, AcceptAll, AtomicBatch, AtomicDone, encode_call
from dynamokv.wire.messages.submissions import (
    SubmittedAccept,
    accept_of,
    answer_to,
    brief,
    request_of,
    submit_of,
)
from tests.protocol.extensions.paxos import requests

CALLS = [requests.write(b"\0new"), requests.increment(1), requests.write(b"\0other", expected=3)]
OUTCOMES = [(True, 7, b"\0new", 9), (True, 8, atomic.integer(1), 0), (False, 8, b"\0held", 0)]
BATCH = AtomicBatch(0, 0, 5000, [requests.NAME] * 3, [*map(encode_call, CALLS)])


def proposal_of(keys, outcomes=()):
    ballots, records = [b"ballot"] * len(keys), [b"record"] * len(keys)
    return SubmittedAccept(1, 2, 3, b"caller", ballots, keys, records, [*outcomes])


@pytest.mark.parametrize("request_", [CALLS[0], BATCH])
def test_a_submission_is_its_request(request_):
    assert request_of(submit_of(4, 5, request_)) == request_._replace(id=4, version=5)


def test_a_proposal_is_the_question_for_its_keys():
    assert accept_of(proposal_of([b"a"])) == Accept(1, 2, 3, b"ballot", [b"a"], [b"record"])
    both = AcceptAll(1, 2, 3, [b"ballot"] * 2, [b"a", b"b"], [b"record"] * 2)
    assert accept_of(proposal_of([b"a", b"b"])) == both


def test_an_answer_has_the_content_that_its_proposal_leaves_out():
    briefs = [*map(brief, CALLS, OUTCOMES)]
    assert b"new" not in briefs[0]
    for call, outcome, it in zip(CALLS, OUTCOMES, briefs, strict=True):
        assert answer_to(6, call, proposal_of([b"a"], [it])) == AtomicDone(6, *outcome)
    done = answer_to(6, BATCH, proposal_of([b"a"], briefs))
    assert done.outcomes == [atomic.encode_outcome(*it) for it in OUTCOMES]
