"""Management calls on the caller's side."""

from unittest.mock import Mock

import pytest

from dynamokv.errors import ChangeTimeout
from dynamokv.runtime.process.management import RingView, change
from dynamokv.wire.messages import Failed, FailedCode, Management


def test_the_refusal_of_a_retry_does_not_claim_that_nothing_has_changed():
    caller = Mock(
        state=Mock(ring=Mock(topology=None)), time=float, own_view=lambda: RingView({"a": {}}, {})
    )
    steps = change(caller, Management.RECOVER, ["a"], None)
    next(steps)
    steps.send(Failed.because(1, FailedCode.INDETERMINATE, "not agreed yet"))
    next(steps)
    with pytest.raises(ChangeTimeout, match="it is up"):
        steps.send(Failed.because(2, FailedCode.USAGE, "it is up"))
