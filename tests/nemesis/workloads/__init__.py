"""The workloads. Each process runs all that are listed here."""

from tests.nemesis.workloads.counters import Counters, NamedCounters
from tests.nemesis.workloads.locks import Elections, Locks
from tests.nemesis.workloads.quorum_keys import QuorumKeys, QuorumSets
from tests.nemesis.workloads.registers import Registers

WORKLOADS = {
    workload.name: workload
    for workload in (
        Registers(),
        Counters(),
        NamedCounters(),
        Locks(),
        Elections(),
        QuorumKeys(),
        QuorumSets(),
    )
}
