"""The users notice a site that loses sessions or fails requests."""

from random import Random
from types import SimpleNamespace

import pytest

from tests.nemesis.platform.report import Report
from tests.nemesis.platform.users import Users
from tests.platform.excuses import Excuses


class Site:
    """With one session. While it ``fails``, it still applies changes."""

    def __init__(self, folder):
        self.value, self.fails = "logged out", False
        self.excuses, self.report = Excuses(), Report(folder)
        self.ready = ["h1"]
        self.platform = SimpleNamespace(
            hosts=self, excuses=self.excuses, ready=lambda: self.ready, strays=frozenset()
        )
        self.users = Users(self.platform, self.report, Random(1))
        self.session = self.users.log_in()

    def now(self):
        return 1.0

    def get(self, host, path, cookie):
        if path.startswith("/note/"):
            return "nothing", ""  # each host has a store of its own
        before = self.value
        if path.startswith("/session/"):
            self.value = path.removeprefix("/session/")
        if self.fails:
            raise OSError("status 500")
        return before, "cookie"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


@pytest.mark.parametrize(("shown", "lost"), [("1", 0), ("0", 1), ("logged out", 1)])
def test_a_session_must_show_its_last_change(site, shown, lost):
    site.users.change(site.session)
    site.value = shown
    site.users.read_everything()
    assert site.report.counts["sessions"]["lost"] == lost
    assert site.report.conclude() == (not lost)


def test_a_session_that_cannot_be_read_at_the_end_is_lost_whatever_the_excuse(site):
    site.fails = True
    site.excuses.kills.append((site.now(), "h1"))
    site.users.read_everything()
    assert site.report.counts["sessions"]["lost"] == site.report.findings == 1


def test_a_kill_of_another_host_excuses_a_change_but_no_read(site):
    site.fails = True
    site.excuses.kills.append((site.now(), "h2"))
    site.users.change(site.session)
    assert site.report.findings == 0
    site.users.read(site.session)
    assert site.report.findings == 1


def test_two_ready_hosts_must_be_one_store_unless_one_is_a_stray(site):
    site.ready, site.platform.strays = ["h1", "h2"], {"h2"}
    site.users.compare_hosts()
    assert site.report.findings == 0
    site.platform.strays = set()
    site.users.compare_hosts()
    assert site.report.findings == 1


def test_a_failed_change_may_be_applied_but_not_undone(site):
    site.fails = True
    site.users.change(site.session)
    site.fails = False
    for site.value, lost in (("0", 0), ("1", 0), ("0", 1)):
        site.users.read(site.session)
        assert site.report.counts["sessions"]["lost"] == lost
