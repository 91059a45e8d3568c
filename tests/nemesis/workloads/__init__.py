"""The workloads. Each process runs the ``USUAL`` ones, and in a bounded run the ``CACHES``.
Between regions, it runs the ``DISTANT`` ones."""

from tests.nemesis.workloads.caches import AtomicCache, Cache
from tests.nemesis.workloads.channels import Channels
from tests.nemesis.workloads.copies import LocalCopies
from tests.nemesis.workloads.counters import Counters, NamedCounters
from tests.nemesis.workloads.feeds import Feeds
from tests.nemesis.workloads.hot_keys import HotKeys, HotRegisters, HotSets
from tests.nemesis.workloads.locks import Elections, Locks
from tests.nemesis.workloads.merging_counters import MergingCounters
from tests.nemesis.workloads.quorum_keys import QuorumKeys, QuorumSets
from tests.nemesis.workloads.ranges import Ranges
from tests.nemesis.workloads.regional_keys import RegionalKeys, RegionalSets
from tests.nemesis.workloads.registers import Registers
from tests.nemesis.workloads.sets import Sets
from tests.nemesis.workloads.watches import AtomicWatches, Watches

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
        Watches(),
        AtomicWatches(),
        LocalCopies(),
        Channels(),
        Feeds(),
        Sets(),
        Ranges(),
        MergingCounters(),
        HotKeys(),
        HotRegisters(),
        HotSets(),
        Cache(),
        AtomicCache(),
        RegionalKeys(),
        RegionalSets(),
    )
}
HOT = (HotKeys.name, HotRegisters.name, HotSets.name)
CACHES = (Cache.name, AtomicCache.name)
REGIONAL = (RegionalKeys.name, RegionalSets.name)
USUAL = tuple(name for name in WORKLOADS if name not in CACHES + REGIONAL)
DISTANT = (
    *REGIONAL,
    *(one.name for one in (Registers, Counters, Locks, Elections, QuorumKeys, QuorumSets)),
)
