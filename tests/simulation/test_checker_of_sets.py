"""The checker of sets, on histories made by hand."""

import pytest

from tests.simulation.campaign.checkers.sets import Change, why_wrong

ADD = Change(0b1, 0, added=["x"])
DISCARD = Change(0b10, 0b1, removed=["x"])
DELETE = Change(0b10, 0b1, removed=None)
BLIND_DISCARD = Change(0b10, 0, removed=["x"])
ADD_AGAIN = Change(0b100, 0b1, added=["x"])
CARRIER = Change(0b100, 0b1, added=["y"])


@pytest.mark.parametrize(
    ("changes", "known", "collected", "right"),
    [
        ([ADD], 0, 0, [""]),
        ([ADD], 0b1, 0, ["x"]),
        ([ADD, DISCARD], 0b1, 0, ["x"]),
        ([ADD, DISCARD], 0b11, 0, [""]),
        ([ADD, DELETE], 0b11, 0, [""]),
        ([ADD, BLIND_DISCARD], 0b11, 0, ["x"]),
        ([ADD, DISCARD, ADD_AGAIN], 0b111, 0, ["x"]),
        ([ADD, DISCARD, CARRIER], 0b111, 0, ["y"]),
        ([ADD._replace(writes=0b101), DISCARD], 0b111, 0, [""]),
        ([ADD, DISCARD], 0b11, 0b11, [""]),
        ([ADD, DISCARD], 0b1, 0b11, ["", "x"]),
        ([ADD, DISCARD, CARRIER], 0b111, 0b11, ["y", "xy"]),
    ],
    ids=[
        "an add that the read does not know",
        "an add stays",
        "a discard that the read does not know",
        "a discard",
        "a delete",
        "an add wins over a concurrent discard",
        "added again",
        "a concurrent change does not bring it back",
        "nor does a repeated write",
        "collected",
        "collected during the read",
        "a write that arrives after the collection is excused",
    ],
)
def test_only_the_items_that_the_changes_explain_are_accepted(changes, known, collected, right):
    candidates = ["", "x", "y", "xy"]
    assert [it for it in candidates if not why_wrong(set(it), changes, known, collected)] == right
