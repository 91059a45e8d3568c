"""Members of 0.7.0 never meet a ring whose ``n`` changes, and its clients and workers go on."""

import shutil

import pytest

import dynamokv
from tests.upgrade.test_previous_release import RELEASE_0_7, SMALL, RingWithTransactions
from tests.upgrade.test_under_load import Ring, assert_client_understood_all
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.parametrize("old_source", [RELEASE_0_7], indirect=True)


def copies(handle):
    return {*map(len, handle.ring()["owners"])}


@pytest.mark.chaos
def test_n_changes_only_without_old_members_and_then_keeps_them_out(old_release, tmp_path):
    with Ring(old_release, tmp_path, 3, **SMALL) as ring:
        kv, earlier = ring.client, tmp_path / "earlier"
        for number, settings in ((0, {}), (1, {}), (2, {"rollback_to": "0.7.0"}), (2, {})):
            with pytest.raises(dynamokv.UpgradeRequired):
                kv.change_n(2, timeout=SECONDS)
            assert kv.finish_upgrade(timeout=SECONDS) is False
            with ring.under_load():
                ring.stop(number)
                if number == 1:
                    shutil.copytree(tmp_path / "1", earlier)
                ring.start(number, **settings)
            status = ring.members[number].status()
            assert (status["n"], status["rollback"]["open"]) == (3, True)
        kv.change_n(2, timeout=3 * SECONDS)
        until(lambda: ring.members[1].status()["n"] == 2, "the way back is closed")

        address, seeds = ring.members[1].address, [ring.members[0].address]
        ring.stop(1)
        with pytest.raises(AssertionError, match="format 1 to 6, not 7"):
            ring.start(1, old_release)
        # The earlier store is that of a member which has missed the change.
        for folder, n in ((earlier, 3), (tmp_path / "newcomer", 2)):
            with pytest.raises(AssertionError, match=r"need dynamokv 0\.8\.0"):
                old_release.join(address, seeds=seeds, data_dir=str(folder), n=n, **SMALL)
        ring.start(1)
        ring.check()


class RingWithWorker(RingWithTransactions):
    """In each turn of the load, a worker of 0.7.0 and the new client read each other's writes."""

    worker, written = None, 0

    def _take_turn(self):
        super()._take_turn()
        for writer, reader in ((self.worker, self.client), (self.client, self.worker)):
            self.written += 1
            key = f"shared {self.written % 11}"
            writer.put(key, self.written, timeout=SECONDS)
            writer.atomic("shared").put(key, self.written, timeout=SECONDS)
            for bucket in (reader, reader.atomic("shared")):
                assert bucket.get(key, timeout=SECONDS) == self.written


@pytest.mark.program
def test_old_clients_and_workers_go_on_while_n_rises_and_falls(old_release, tmp_path):
    with RingWithWorker(
        old_release, tmp_path, 4, members_of=dynamokv, shared=True, **SMALL
    ) as ring:
        ring.worker = old_release.join(shared="attach", data_dir=str(tmp_path / "0"), **SMALL)
        old = ring.old_client, ring.worker
        for n, owners in ((6, 4), (2, 2), (3, 3)):
            with ring.under_load():
                ring.client.change_n(n, timeout=3 * SECONDS)
            until(lambda owners=owners: all(copies(it) == {owners} for it in old), "they follow")
            for handle in old:
                handle.put("everywhere", n, consistency="ALL", timeout=SECONDS)
                assert handle.get("everywhere", consistency="ONE", timeout=SECONDS) == n
        assert_client_understood_all(ring.worker)
        ring.check()
