"""How errors print."""

from dynamokv import Unavailable


def test_the_repr_of_a_quorum_error_has_its_message():
    """A log line with ``%r`` said only ``Unavailable(1, 0, (), '')``."""
    error = Unavailable(2, 1, ["b is down"])
    assert repr(error) == f"Unavailable('{error}')"
