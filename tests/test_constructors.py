"""Messages and effects are built by their constructors, whose fields a type checker can check.

``tuple.__new__`` saves a function call, but takes any values in any order. That pays only in a
local hit, and in a loop over rows.
"""

import re
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[1] / "dynamokv"

UNCHECKED = {
    "api/plumbing/atomic_request.py": 1,  # a local hit of an atomic key
    "api/plumbing/calls.py": 1,  # the options of a bucket, which are no message
    "api/sets/stored.py": 2,  # each add of a set
    "protocol/base/effects.py": 1,  # a local hit of the store
    "protocol/coordinator/new_versions.py": 1,  # each row of a put
    "protocol/router.py": 1,  # a local hit of the store
    "runtime/calls/batcher.py": 1,  # each key of a batch
    "runtime/calls/shared_put.py": 1,  # each key of a batch
    "runtime/shared/server.py": 1,  # a local hit of the store, for a worker
    "util/classes.py": 2,  # the constructors themselves
    "wire/generated.py": 1,  # decoders, which are generated from the fields
    "wire/messages/atomic.py": 1,  # a local hit of an atomic key
    "records/registers.py": 1,  # each row of a batch or a listing
}


def test_only_local_hits_and_loops_over_rows_bypass_a_constructor() -> None:
    paths = PACKAGE.rglob("*.py")
    texts = {path.relative_to(PACKAGE).as_posix(): path.read_text("utf-8") for path in paths}
    uses = {name: count for name, text in texts.items() if (count := text.count("tuple.__new__"))}
    assert uses == UNCHECKED
    # An alias would hide further uses from this count.
    assert [name for name in uses if re.search(r"= tuple\.__new__(?!\()", texts[name])] == []
