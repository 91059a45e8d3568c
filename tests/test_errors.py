"""How errors print."""

import pickle

import pytest

from dynamokv import Indeterminate, ReadFailed, Unavailable


def test_the_repr_of_a_quorum_error_has_its_message():
    """A log line with ``%r`` said only ``Unavailable(1, 0, (), '')``."""
    error = Unavailable(2, 1, ["b is down"])
    assert repr(error) == f"Unavailable('{error}')"


@pytest.mark.parametrize("kind", [Indeterminate, ReadFailed])
def test_a_quorum_error_that_is_a_timeout_keeps_its_reasons(kind):
    """An ``update`` whose read had failed raised ``Unavailable`` without naming a member. The
    timeout itself had the errno 2, which means "no such file"."""
    error = kind(2, 1, ["b is down"], "start it")
    for it in error, pickle.loads(pickle.dumps(error)):  # noqa: S301
        certain = Unavailable(*it.args)
        assert (certain.failed, certain.detail) == (("b is down",), "start it")
        assert (it.errno, it.filename) == (None, None)
