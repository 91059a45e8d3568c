"""The quick form of ``make reworded``: the tests that depend on the causes of failures."""

import subprocess
import sys

import pytest

from tests.documents import ROOT

ABOUT_CAUSES = [
    "tests/protocol/coordinator/test_lost_write.py",
    "tests/protocol/coordinator/test_retries.py",
    "tests/protocol/test_worker.py",
    "tests/api/transactions/test_transaction_rules.py"
    "::test_a_dead_caller_leaves_all_or_nothing_and_blocks_for_a_second",
]


@pytest.mark.slow
def test_the_protocol_works_with_every_error_text_reworded():
    words = [sys.executable, "-m", "tests.rewording", "0", "-x", *ABOUT_CAUSES]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
