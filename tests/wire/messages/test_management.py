"""What management requests derive from their fields."""

from dynamokv.wire.messages.fences import FenceRequest
from dynamokv.wire.messages.membership import PlanOptions


def test_an_empty_option_of_a_plan_differs_from_none():
    assert PlanOptions(region="", n=5).words() == ["=", "", "=5"]


def test_a_fence_names_a_partition_so_that_its_client_gets_the_new_topology():
    assert FenceRequest(1, 2, 3, b"users", 4, False).partitions == (0,)
