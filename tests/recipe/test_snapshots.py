"""The manual's restore drills: from a backup, and from snapshots of a ring that goes on serving.

The commands are those of the page, with the test's addresses and folders in the place of its own.
"""

import os
import re
import signal
import subprocess
from contextlib import ExitStack

import pytest

import dynamokv
from dynamokv import backup
from tests.documents import ROOT
from tests.recipe.manual import commands_in, shell, shell_environment
from tests.recipe.sites import RECIPE
from tests.support.ports import free_addresses
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.program

PAGE = ROOT / "docs" / "operate" / "backups.md"
KEYGEN, EXPORT, MEMBER, CHECK, BACKUP, RESTORE = commands_in(PAGE, "From disk snapshots")


class LoopbackSite(ExitStack):
    """Hosts whose shells begin with ``export``. They are killed when the block ends."""

    def __init__(self, folder, size, export):
        super().__init__()
        self._folder, self.addresses = folder, free_addresses(size)
        self._export = re.sub(r"seeds=[^&]*", f"seeds={','.join(self.addresses)}", export)
        self.directories = [folder / str(number) for number in range(size)]
        self.processes = []
        folder.mkdir()

    def _script(self, command, number):
        places = {
            "/var/lib/app/ring": self.directories[number],
            "/etc": self._folder,
            "/srv": self._folder.parent,
        }
        script = f"export DYNAMOKV_ADDRESS={self.addresses[number]}\n{self._export}\n{command}"
        return re.sub("|".join(places), lambda found: str(places[found[0]]), script)

    def run(self, command):
        """Whether it succeeds on the first host."""
        done = shell(self._script(command, 0))
        os.write(2, f"$ {command}\n{done.stdout}{done.stderr}".encode())
        return done.returncode == 0

    def start(self, keygen, **settings):
        """Start all hosts with a new secret, and return a client with these settings."""
        assert self.run(keygen)
        for number in range(len(self.addresses)):
            script = self._script(f"exec {MEMBER.removesuffix('&')}", number)
            process = subprocess.Popen(["sh", "-ec", script], env=shell_environment())
            self.processes.append(self.enter_context(process))
            self.callback(process.kill)
        until(lambda: self.run(CHECK), "the check passes", 3 * SECONDS)
        (secret,) = self._folder.glob("*.secret")
        return self.enter_context(dynamokv.connect(self.addresses, secret_file=secret, **settings))

    def snapshot(self, number, target):
        process = self.processes[number]
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        subprocess.run(["cp", "-pR", self.directories[number], target], check=True)
        process.send_signal(signal.SIGCONT)


def put_all(kv, values):
    for bucket in (kv, kv.atomic("sessions")):
        bucket.batch_put(values, timeout=SECONDS).raise_for_errors()


def assert_has(kv, values):
    for bucket in (kv, kv.atomic("sessions")):
        found = bucket.batch_get(values, timeout=SECONDS)
        found.raise_for_errors()
        assert found == values


def membership(kv):
    return {node: it["address"] for node, it in kv.status()["members"].items()}


def test_the_drill_reads_a_key_of_the_backup_and_cleans_up(tmp_path):
    with dynamokv.join() as kv:
        kv.put("user:123", "Ada Lovelace")
        backup.create(kv, tmp_path / "backups")
    drill = "\n".join(commands_in(PAGE, "A restore drill")).replace("/srv", str(tmp_path))
    done = shell(f"cd {tmp_path}\ntrap 'kill $! 2>/dev/null || true' EXIT\n{drill}")
    assert done.returncode == 0, done.stderr
    assert "Ada Lovelace" in done.stdout
    assert not (tmp_path / "drill").exists()


@pytest.mark.parametrize("size", [1, 3])
def test_a_drill_and_a_staging_site_have_the_keys_and_leave_production_alone(tmp_path, size):
    before = {f"key {number}": "before" for number in range(50)}
    with LoopbackSite(tmp_path / "production", size, RECIPE["replaced hosts"]) as production:
        live = production.start(RECIPE["secret"])
        members = membership(live)
        put_all(live, before)
        with LoopbackSite(tmp_path / "copies", size, EXPORT) as drill:
            # No two snapshots are of the same moment.
            for number, directory in enumerate(drill.directories):
                production.snapshot(number, directory)
                put_all(live, {f"later {it}": number for it in range(50)})
            put_all(live, after := dict.fromkeys(before, "after"))
            copied = drill.start(KEYGEN)
            assert_has(copied, before)
            assert drill.run(BACKUP)
            put_all(copied, dict.fromkeys(before, "drill"))
            assert production.run(CHECK)

        export = RECIPE["replaced hosts"].replace("?", "?cluster=staging&")
        with LoopbackSite(tmp_path / "staging", 1, export) as staging:
            staged = staging.start(RECIPE["secret"], cluster="staging")
            assert staging.run(f'STAGING_URL="$RING_URL"\n{RESTORE}')
            assert_has(staged, before)
            put_all(staged, dict.fromkeys(before, "staging"))

        assert_has(live, after)
        assert membership(live) == members
        assert production.run(CHECK)
