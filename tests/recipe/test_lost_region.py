"""The guide's steps for a lost region, on real processes 300 ms apart. ``-s`` shows the figures."""

import pytest

from benchmarks.harness import wan
from tests.recipe.test_hosts import play
from tests.support import needs


@needs.program("nft")
@pytest.mark.chaos
@pytest.mark.timeout(1200)
def test_each_region_is_rebuilt_with_all_keys_of_the_survivor_and_one_lock_holder(tmp_path):
    if obstacle := wan.obstacle():
        pytest.skip(obstacle)
    play("lost_region", tmp_path=tmp_path)
