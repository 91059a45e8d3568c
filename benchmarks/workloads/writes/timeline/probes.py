"""Probes: wrappers around functions of dynamokv that note when each call begins and ends.

They are installed in a child before it opens a store, which keeps bound methods, and stay until
that child ends. All processes of a machine share the monotonic clock.
"""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter
from typing import Any, Final, NamedTuple

from dynamokv.protocol.router import RequestRouter
from dynamokv.runtime.executor import Executor
from dynamokv.runtime.shared.unix_stream import UnixStream
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.transport.zeromq import ZeroMQTransport

PROBES: Final = {
    "local send": (UnixStream, "send"),
    "local receive": (UnixStream, "receive"),
    "request": (RequestRouter, "request"),
    "message": (RequestRouter, "receive"),
    "send": (ZeroMQTransport, "send"),
    "frame": (Executor, "on_frame"),
    "log": (LSMEngine, "apply"),
    "release": (Executor, "release"),
}

_calls: Final[list[tuple[str, tuple[Any, ...], float, float]]] = []


class Event(NamedTuple):
    """A call of a probed function begins, or ends if its name ends in "done". A message has the
    name of its type. Members are named by their ids, in hexadecimal."""

    time: float
    process: str
    name: str
    peer: str = ""


def install() -> None:
    for name, (owner, method) in PROBES.items():
        setattr(owner, method, _probed(name, getattr(owner, method)))


def _probed(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
    def probe(*args: Any, **kwargs: Any) -> Any:
        began = perf_counter()
        result = function(*args, **kwargs)
        _calls.append((name, args, began, perf_counter()))
        return result

    return probe


def take(process: str) -> list[Event]:
    """The events of this process since the last call."""
    taken, events = _calls[:], []
    del _calls[: len(taken)]
    for probe, args, began, ended in taken:
        peer = args[1].hex() if probe in ("message", "send") else ""
        name = type(args[2]).__name__ if probe == "message" else probe
        events += [Event(began, process, name, peer), Event(ended, process, f"{name} done", peer)]
    return events
