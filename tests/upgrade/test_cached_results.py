"""A deploy moves a cached function into a bucket, while old and new code run side by side."""

import pytest

from tests.upgrade.programs.prices import cached_price
from tests.upgrade.rings import Ring
from tests.waiting import SECONDS


@pytest.mark.program
def test_invalidate_all_after_the_deploy_discards_what_old_code_could_not(old, new, tmp_path):
    ring = Ring(tmp_path, request_timeout=SECONDS).found(old)
    database = tmp_path / "tea"
    tea = str(database)

    def deploy(number):
        ring.stop(number)
        member = ring.start(new, number)
        ring.wait_until_linked()
        return member.bucket("shop").run(cached_price)

    old_price, new_price = ring.members[2].run(cached_price), deploy(0)
    database.write_text("3", "utf-8")
    assert (old_price(tea), new_price(tea)) == ("3", "3")

    database.write_text("4", "utf-8")
    new_price.invalidate(tea)
    assert (old_price(tea), new_price(tea)) == ("3", "4")

    database.write_text("5", "utf-8")
    old_price.invalidate(tea)
    assert (old_price(tea), new_price(tea)) == ("5", "4")

    prices = [new_price, deploy(1), deploy(2)]
    assert [price(tea) for price in prices] == ["4", "4", "4"]
    prices[-1].invalidate_all()
    assert [price(tea) for price in prices] == ["5", "5", "5"]
