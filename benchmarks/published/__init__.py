"""The figures of the documentation, and the commands that measure them.

``--write-docs`` puts the turns of a run into ``record.json`` (``record.py``). All tables and charts
(``tables.py``) are then drawn from that file (``pages.py``), so no two pages can disagree.
"""

from typing import Final

COMMANDS: Final = (
    "ycsb --parts peers --cases A1 A B C F --rounds 3 --seconds 0.6 --warm-up-phases 4",
    "ycsb --parts latency sustained layers --rounds 3 --sustained-seconds 30",
    "ycsb --parts network rings --cases A B --stores redis secret --keys 30000 --rounds 3"
    " --seconds 0.7 --warm-up-phases 4",
    "ycsb --parts raised --members 6 9 --rounds 3 --seconds 0.6",
    "sizes --sources members --cases A --rounds 3 --warm-up-rounds 1 --seconds 1",
    "writes --kinds atomic --networks loopback 1ms --rounds 3",
    "features",
    "transactions --members 3",
    "indexes --items 30000",
    "feeds --parts idle writes drain delay",
    "ordered --rounds 3",
    "joining --keys 100000 --steady 5",
    "bulk --keys 100000",
    "backups",
    "restores",
    "regions --short --layouts regions",
    "overload --times 2 --rounds 3 --after 10",
    "web",
    "services --short --shapes idle thread threads --rounds 3",
    "pages --short --shapes three 1ms --pages read mixed write --rounds 3",
    "eviction --short --places memory",
    "cold --warm-up 6000",
    "storage --parts calls --rows 200000 --calls 30000 --overwrites 1 --steady 40000",
    "storage --parts life",
    "storage --large --value-bytes 50000 --steps kill repair listing delete",
    "scale",
)
"""The arguments of ``python -m benchmarks``, which ``make figures`` runs in this order."""

WORKLOADS: Final = frozenset(command.split()[0] for command in COMMANDS)
