"""A signal that arrives at each moment of a call in turn, with a handler that raises."""

import gc
import itertools
import signal
import sys
import traceback

SIGNAL = signal.SIGUSR1


class TimeLimit(TimeoutError, ValueError, TypeError, RuntimeError):
    """Of all the classes that handlers raise, so that one round tries every ``except`` clause."""


def lost_interrupts(call, kind=TimeLimit, *, after=lambda: None, step=1):
    """The places where the handler's exception does not arrive as itself, each with what happened
    instead. The moments are those at which Python runs handlers: when a function begins, and when
    one in C has returned. ``after`` runs after each attempt, and ``step`` skips moments."""
    call()  # imports and caches are not at issue
    after()
    lost = {}
    for moment in itertools.count(0, step):
        error = kind("time limit")
        place, outcome = _interrupt(call, moment, error)
        error.__traceback__ = None  # its frames may be all that keeps a socket open
        after()
        if place is None:
            assert outcome is None, outcome
            assert moment > 0, "the call was never interrupted"
            return lost
        if outcome is not error:
            lost[place] = outcome


def _interrupt(call, moment, error):
    moments, places, outcome = itertools.count(), [], None

    def handler(*_):
        raise error

    def count(frame, event, argument):
        if event == "c_return" and argument.__name__ == "__enter__":
            return  # only Python 3.14 runs a handler here, a bug by which any `with` leaks its lock
        if event in ("call", "c_return") and next(moments) == moment and frame is not ours:
            stack = traceback.StackSummary.extract(traceback.walk_stack(frame), lookup_lines=False)
            places.append(" < ".join(f"{it.name}:{it.lineno}" for it in stack[:5]))
            signal.raise_signal(SIGNAL)

    # Python drops what is raised in a finalizer, whatever a library does.
    dropped, ours, collects = [], sys._getframe(), gc.isenabled()
    before, hook = signal.signal(SIGNAL, handler), sys.unraisablehook
    gc.disable()
    try:
        sys.unraisablehook = lambda it: dropped.append(it.exc_value)
        sys.setprofile(count)
        call()
    except Exception as raised:
        outcome = raised
    finally:
        sys.setprofile(None)
        sys.unraisablehook = hook
        signal.signal(SIGNAL, before)
        if collects:
            gc.enable()
    return (places[0] if places else None), (error if error in dropped else outcome)
