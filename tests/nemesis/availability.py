"""Calls that must succeed if nothing else is wrong: at ``LOCAL_QUORUM`` beside a cut between
regions, and at ``QUORUM`` from five seconds after one disk has begun to hang.

Such a call is judged if it overlaps that fault, or the healing after it, and no other. It is not
if its process could not run for much of its time, as happens on a starved machine.
"""

from __future__ import annotations

from tests.nemesis.durations import seconds_running
from tests.nemesis.faults import (
    FAR_SECONDS,
    NOTICE_SECONDS,
    OF_REGIONS,
    far_clock,
    hanging_disk,
    kind_of,
)
from tests.nemesis.workloads import REGIONAL
from tests.nemesis.workloads.quorum_keys import QuorumKeys
from tests.nemesis.workloads.regional_keys import ALL_REGIONS, scope_of

CUTS = frozenset(map(kind_of, OF_REGIONS))
STALL_SECONDS_MAX = 0.5
"""Half of the time after which members take a silent peer for dead."""
CALLS_SHOWN = 5


def judge_cuts(calls, faults, standstills, verdict):
    """``faults`` and ``standstills`` are periods, as for ``longest_calls``."""
    judged = [
        call
        for call in calls
        if call.workload in REGIONAL
        and scope_of(call) != ALL_REGIONS
        and (beside := _faults_beside(call, faults))
        and beside <= CUTS
    ]
    _demand_success(judged, "calls at LOCAL_QUORUM", "a mere cut", standstills, verdict)


def judge_hangs(calls, faults, standstills, verdict):
    """The same for the calls beside one hanging disk."""
    hangs = [fault for fault in faults if fault.name == kind_of(hanging_disk)]
    judged = [
        call
        for hang in hangs
        for call in calls
        if call.workload == QuorumKeys.name
        and hang.begin + NOTICE_SECONDS <= call.begin < hang.end
        and _faults_beside(call, faults) == {hang.name}
    ]
    if hangs:
        _demand_success(judged, "calls at QUORUM", "one hanging disk", standstills, verdict)


def _demand_success(judged, what, fault, standstills, verdict):
    failed = [
        call
        for call in judged
        if not call.ok
        and call.end - call.begin - seconds_running(call, standstills) < STALL_SECONDS_MAX
    ]
    verdict.notes.append(f"{len(judged):,} {what} ran beside {fault}")
    if failed:
        shown = "".join(f"\n    {call}" for call in failed[:CALLS_SHOWN])
        verdict.problems.append(f"{fault} failed {len(failed):,} {what}:{shown}")


def _faults_beside(call, faults):
    """A clock that was far ahead leaves timestamps that are refused until their time has come."""
    after = {kind_of(far_clock): max(FAR_SECONDS)}
    return {
        fault.name
        for fault in faults
        if fault.begin < call.end and call.begin < fault.end + after.get(fault.name, 0)
    }
