"""Log records of the library's own threads: nobody waits for them."""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterator

import pytest

import dynamokv
from dynamokv.util.logs import get_logger
from dynamokv.util.threads import OwnThread
from tests.waiting import until


class Writer(logging.Handler):
    """Writes down which thread logged what. ``meanwhile`` runs with its lock held."""

    def __init__(self) -> None:
        super().__init__()
        self.records: list[tuple[str | None, str]] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.records.append((record.threadName, record.getMessage()))
        if record.name == "application":
            self.meanwhile()

    def meanwhile(self) -> None:
        pass


@pytest.fixture
def writer() -> Iterator[Writer]:
    made = Writer()
    logging.getLogger().addHandler(made)
    yield made
    logging.getLogger().removeHandler(made)


def test_a_busy_handler_gets_the_record_later(writer: Writer) -> None:
    thread = OwnThread("dynamokv-test", get_logger("dynamokv.test").warning, "%s rows", 3)
    assert writer.lock is not None
    with writer.lock:
        thread.start()
        thread.join(20.0)
        assert not thread.is_alive()
        assert not writer.records
    until(lambda: writer.records == [("dynamokv-test", "3 rows")], "it is written")


def test_a_free_one_gets_it_at_once(writer: Writer) -> None:
    thread = OwnThread("dynamokv-test", get_logger("dynamokv.test").warning, "now")
    thread.start()
    thread.join(20.0)
    assert writer.records == [("dynamokv-test", "now")]


def test_a_handler_may_call_a_member_that_logs(writer: Writer) -> None:
    with dynamokv.join(durability="os") as kv:

        def meanwhile() -> None:
            kv._thread.post(get_logger("dynamokv.test").warning, "from the loop")
            kv.put("k", 1, timeout=0.5)

        writer.meanwhile = meanwhile  # type: ignore[method-assign]
        logging.getLogger("application").warning("from the application")
        assert kv.get("k") == 1
    until(lambda: ("dynamokv-node", "from the loop") in writer.records, "it is written")


def test_a_handler_that_fails_costs_the_record_only(
    writer: Writer, capsys: pytest.CaptureFixture[str]
) -> None:
    with dynamokv.join(durability="os") as kv:

        def emit(record: logging.LogRecord) -> None:
            kv.put("log", record.getMessage())

        writer.emit = emit  # type: ignore[method-assign]
        kv._thread.post(get_logger("dynamokv.test").warning, "from the loop")
        kv._thread.post(lambda: 1 // 0)
        kv.put("k", 1)
        assert kv.get("k") == 1
        assert kv.get("log") is None
    said = capsys.readouterr().err
    assert "would deadlock" in said
    assert "ZeroDivisionError" in said


def test_levels_are_those_of_the_logging_module(caplog: pytest.LogCaptureFixture) -> None:
    logger = get_logger("dynamokv.test")
    assert logger is logging.getLogger("dynamokv.test")
    with caplog.at_level(logging.ERROR, "dynamokv"):
        logger.warning("too low")
    with caplog.at_level(logging.DEBUG, "dynamokv.test"):
        logger.debug("low enough")
        logging.disable(logging.DEBUG)
        logger.debug("all of them are off")
        logging.disable(logging.NOTSET)
    logger.disabled = True
    logger.error("this one is off")
    logger.disabled = False
    assert [record.getMessage() for record in caplog.records] == ["low enough"]
    assert caplog.records[0].funcName == sys._getframe().f_code.co_name
