"""No test leaves settings of logging to the next. A logger that the tests of Flask had disabled
once hid the records that a test of Django expected."""

import pytest

from tests.documents import run_python

TESTS = """
import logging, pytest

logging.getLogger("earlier").setLevel("INFO")

@pytest.mark.parametrize("turn", range(2))
def test_it(turn, caplog):
    logging.getLogger("earlier").info("one")
    logging.getLogger("later").warning("two")
    assert caplog.messages == ["one", "two"]
    for logger in map(logging.getLogger, ("", "earlier", "later")):
        assert logging.lastResort not in logger.handlers
        logger.addHandler(logging.lastResort)
        logger.setLevel("ERROR")
        logger.disabled, logger.propagate = True, False
    logging.disable()
"""


@pytest.mark.slow
def test_each_test_finds_the_loggers_as_the_first_did(tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)
    command = ("-m", "pytest", "-p", "pytest_timeout", "-p", "tests.conftest")
    run = run_python(*command, cwd=tmp_path, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    assert " 2 passed" in run.stdout
