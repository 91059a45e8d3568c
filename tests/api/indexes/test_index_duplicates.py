"""The build of a unique index that meets many duplicates."""

import pytest

from dynamokv import Index, UniqueViolation


@pytest.mark.usefixtures("small_steps")
def test_a_build_goes_to_its_end_and_bounds_its_report(simulated, key, monkeypatch):
    monkeypatch.setattr("dynamokv.api.indexes.index_builds.DUPLICATES_MAX", 2)
    users, reports = simulated[0].atomic(key), []
    users.batch_put({f"u{at}": {"phone": max(at, 20)} for at in range(40)})
    with pytest.raises(UniqueViolation) as raised:
        users.create_index(Index("phone", field="phone", unique=True), progress=reports.append)
    assert len(raised.value.duplicates) == max(len(it.duplicates) for it in reports) == 2
    assert len(users.check_index("phone").duplicates) == 20
    for phone in range(20, 40):
        with pytest.raises(UniqueViolation):
            users["new"] = {"phone": phone}
