"""Mutants of changes of ``n``, and of the rule that a member takes only what it has room for."""

from tests.simulation.mutants.patch import Edit, Mutant

_TESTS = "simulation/test_copies.py::test_"
_LOWERING = _TESTS + "a_lowering_keeps_what_the_remaining_owners_have_missed"
_RAISE = _TESTS + "a_raise_waits_for_a_member_without_room_and_goes_on_elsewhere"
_AGREEING = "dynamokv.protocol.membership.agreeing"

COPIES = (
    Mutant(
        "a lowering settles without a complete majority",
        Edit(
            f"{_AGREEING}.changes:Changes._after_joint",
            "if complete >= new",
            "if not new or complete >= new",
        ),
        _LOWERING,
    ),
    Mutant(
        "visitors take extra copies",
        Edit("dynamokv.ring.extra_copies:placed_n", "takers_of(region)", "region.members"),
        _TESTS + "a_raise_gives_no_extra_copy_to_members_in_memory[2]",
    ),
    Mutant(
        "a partition goes around a member with a disk to a visitor",
        Edit("dynamokv.ring.record_plan:plan_region", "if has_disks", "if False"),
        "ring/test_replanning.py::"
        "test_no_partition_goes_around_a_member_with_a_disk_to_one_in_memory",
    ),
    Mutant(
        "a move begins without room",
        Edit("dynamokv.ring.room:RoomLedger.lacks", "size > self._free[it]", "False"),
        _TESTS + "the_copies_of_a_lost_member_fill_no_other",
    ),
    Mutant(
        "a copy goes on without room",
        Edit(
            "dynamokv.protocol.repair.range_transfer.room_guard:RoomGuard._bytes_left",
            "self._store is None",
            "True",
        ),
        _RAISE,
    ),
    Mutant(
        "a move without room blocks the others",
        Edit(
            "dynamokv.ring.admission:admit",
            "following = planned[partition]",
            "if ledger.lacks(partition, following := planned[partition]): break",
        ),
        "ring/test_admission.py::test_a_move_without_room_holds_up_no_other",
    ),
    Mutant(
        "a raise never ends",
        Edit("dynamokv.ring.admission:_ExtraCopies.allows", "return is_due", "return False"),
        _RAISE,
    ),
)
