"""Checks of the arguments ``zones``, ``regions`` and ``round_trip`` of a simulated ring.

A ``Place`` is the region and the zone of a process. Its ``site``, the region or else the zone,
decides its distance to other processes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations
from typing import Final

from dynamokv.errors import UsageError
from dynamokv.testing.simulation.network import Network, Place
from dynamokv.util.durations import Duration, in_seconds

type RoundTrips = Duration | Mapping[tuple[str, str], Duration]
"""Either one round-trip time for all pairs of places, or a time for each pair of names."""

ROUND_TRIP_SECONDS_MAX: Final = 2.0
"""More than any link on Earth takes. A larger number is most likely in milliseconds."""


def names_for(members: int, argument: str, names: Sequence[str] | None) -> list[str | None]:
    """The zone or the region of each member, from the argument ``zones`` or ``regions``."""
    if names is None:
        return [None] * members
    if isinstance(names, (str, bytes)) or not isinstance(names, Sequence) or len(names) != members:
        raise UsageError(
            f"{argument} must be a list with a name for each of the {members} members, such as "
            f"{argument}=['eu'] * {members - members // 2} + ['us'] * {members // 2}, not {names!r}"
        )
    return list(names)


def set_round_trips(network: Network, round_trip: RoundTrips, places: Iterable[Place]) -> None:
    """Set the network's round-trip times. A mapping must have an entry for each pair of ``places``.
    It may also name places that get their first process later."""
    if not isinstance(round_trip, Mapping):
        network.set_round_trip(_checked_seconds(round_trip))
        return
    for pair, seconds in round_trip.items():
        is_pair = isinstance(pair, tuple) and len(pair) == len(set(pair)) == 2
        if not is_pair or not all(isinstance(name, str) for name in pair):
            raise UsageError(
                "each key of round_trip must be two different names, as in "
                f"round_trip={{('eu', 'us'): 0.06}}, not {pair!r}"
            )
        network.set_round_trip(_checked_seconds(seconds), pair)
    require_round_trips(network, places)


def require_round_trips(network: Network, places: Iterable[Place]) -> None:
    """If round trips are given by pairs, raise ``UsageError`` for a missing pair of places.
    Messages between these two would otherwise have no extra delay."""
    for pair in combinations(sorted({place.site for place in places}), 2):
        if network.round_trips_ns and pair not in network.round_trips_ns:
            raise UsageError(
                f"round_trip has no entry for {pair}: add one, or pass one number for all pairs"
            )


def checked_name(name: object, places: Iterable[Place]) -> str:
    """Return ``name`` if it is a zone or a region of ``places``, or else raise ``UsageError``."""
    known = sorted({name for place in places for name in place if name})
    if not known:
        raise UsageError(
            f"there is no zone or region {name!r}, because this ring has none: name them, as in "
            "Ring(6, regions=['eu'] * 3 + ['us'] * 3)"
        )
    if not isinstance(name, str) or name not in known:
        raise UsageError(f"there is no zone or region {name!r} in this ring: use one of {known}")
    return name


def _checked_seconds(round_trip: Duration) -> float:
    seconds = in_seconds(round_trip)
    is_number = isinstance(seconds, (int, float)) and not isinstance(seconds, bool)
    if not is_number or not 0 <= seconds <= ROUND_TRIP_SECONDS_MAX:
        raise UsageError(
            f"round_trip must be from 0 to {ROUND_TRIP_SECONDS_MAX:g} seconds, such as 0.06 for "
            f"60 ms, not {round_trip!r}"
        )
    return float(seconds)
