"""Loggers belong to the process, and which tests share a process differs from run to run."""

import logging
from contextlib import contextmanager


def _settings(logger):
    return logger.level, logger.disabled, logger.propagate, logger.handlers[:]


def _all_settings():
    loggers = [logging.root, *logging.root.manager.loggerDict.values()]
    return {it: _settings(it) for it in loggers if isinstance(it, logging.Logger)}


@contextmanager
def restored_logging():
    """Undo the block's settings of all loggers."""
    before, disabled_level = _all_settings(), logging.root.manager.disable
    try:
        yield
    finally:
        for logger, settings in _all_settings().items():
            wanted = before.get(logger, (logging.NOTSET, False, True, []))
            if settings != wanted:
                level, logger.disabled, logger.propagate, logger.handlers = wanted
                logger.setLevel(level)
        if logging.root.manager.disable != disabled_level:
            logging.disable(disabled_level)
