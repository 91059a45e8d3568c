"""Another holder of a lock is an answer, and any other failure is an error."""

from fcntl import LOCK_EX, LOCK_NB, LOCK_SH

import pytest

from dynamokv.util.flock import try_flock


@pytest.mark.parametrize("held", [LOCK_SH, LOCK_EX])
@pytest.mark.parametrize("wanted", [LOCK_SH, LOCK_EX])
def test_only_shared_locks_are_held_together(tmp_path, held, wanted):
    with (tmp_path / "lock").open("w+") as first, (tmp_path / "lock").open("w+") as second:
        assert try_flock(first.fileno(), held)
        assert try_flock(second.fileno(), wanted | LOCK_NB) == (held == wanted == LOCK_SH)


def test_a_failure_is_not_taken_for_another_holder(tmp_path):
    with (tmp_path / "lock").open("w") as file:
        closed = file.fileno()
    with pytest.raises(OSError, match="Bad file descriptor"):
        try_flock(closed, LOCK_EX | LOCK_NB)
