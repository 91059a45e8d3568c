"""Outside their own folders, read leases are used only through ``state.leases``."""

import re
from pathlib import Path

import pytest

import dynamokv

PACKAGE = Path(dynamokv.__file__).parent
PART = re.compile(r"\bleases\.(grants|copies|loans|answers)\b")


@pytest.mark.slow
def test_only_the_extension_points_and_the_status_use_the_parts_from_outside():
    users = {it for it in PACKAGE.rglob("*.py") if PART.search(it.read_text(encoding="utf-8"))}
    outside = {it for it in users if "leases" not in it.relative_to(PACKAGE).parts}
    assert outside == {
        PACKAGE / "protocol/extensions/state.py",
        PACKAGE / "runtime/reports/local_reads.py",
    }
