"""Each of two distant regions in turn is lost, dropped and rebuilt by the steps of the manual.

``python -m tests.recipe.lost_region FOLDER`` runs as the first process of namespaces of its own.
Every host runs ``regional_app.py`` with the guide's URL. Journals and logs stay in the folder.
"""

import json
import re
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from itertools import count, pairwise
from pathlib import Path

import dynamokv
from tests.documents import ROOT
from tests.nemesis import machines
from tests.recipe.manual import commands_in, shell
from tests.support.small_rings import small_environment
from tests.waiting import pass_time, until

GUIDE = ROOT / "docs" / "guides" / "regions.md"
ROUND_TRIP = 0.3
SECONDS = 240
GRANTS = 3
"""Of the contended lock, between two steps."""
KINDS = ("ordinary", "atomic")


class RegionalHost:
    def __init__(self, machine, url, folder):
        self.machine, self._folder, self._lives = machine, folder, count()
        url = url.replace("/var/lib/app/ring", str(machine.data_dir))
        self._url = url.replace("region=eu", f"region={machine.region}")

    def start(self):
        journal = self._folder / f"{self.machine.name}-{next(self._lives)}.journal"
        with journal.with_suffix(".log").open("w") as log:
            self.process = subprocess.Popen(
                [*self.machine.enter, sys.executable, "-m", "tests.recipe.regional_app", journal],
                env=small_environment(RING_URL=self._url),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                start_new_session=True,  # Linux shares a busy CPU between sessions
                text=True,
            )

    def destroy(self):
        with self.process:
            assert self.process.poll() is None, f"{self.machine.name} has crashed"
            self.process.kill()
        shutil.rmtree(self.machine.data_dir)

    def ask(self, *question):
        print(json.dumps(question), file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        assert answer, f"{self.machine.name} has crashed"
        return json.loads(answer)

    def run(self, command):
        """Whether the command succeeds on this host."""
        done = shell(command, *self.machine.enter, RING_URL=self._url)
        sys.stderr.write(f"{self.machine.name}$ {command}\n{done.stdout}{done.stderr}")
        return done.returncode == 0


class TwoRegions:
    """``expected``: by their kind, the keys that must not be lost."""

    def __init__(self, folder):
        self._folder = folder
        self._drop, self._check = commands_in(GUIDE, "A region is lost")
        self.expected = {kind: set() for kind in KINDS}
        self._lost = {kind: set() for kind in KINDS}
        names = {f"{region}{number}": region for region in ("eu", "us") for number in (1, 2, 3)}
        made = machines.in_regions(names, {("eu", "us"): ROUND_TRIP})
        secret = folder / "secret"
        secret.touch(0o600)
        secret.write_text(dynamokv.new_secret())
        url = re.search(r"(?m)^dynamokv://.*", GUIDE.read_text("utf-8"))[0]
        for machine in made:
            url = url.replace(machine.name, machine.host)
        url = url.replace("/etc/ring", str(secret))
        self.hosts = [RegionalHost(machine, url, folder) for machine in made]

    def events(self, kind, region=""):
        for journal in self._folder.glob(f"{region}*.journal"):
            whole_lines = journal.read_text().split("\n")[:-1]
            yield from (it[1:] for it in map(json.loads, whole_lines) if it[0] == kind)

    def written(self, kind, region=""):
        """The acknowledged keys, except those that were given up with a region."""
        return {key for (key,) in self.events(kind, region)} - self._lost[kind]

    def holds(self):
        """Start, end and token of each time that the contended lock was held, in order."""
        return sorted({it[0]: it for it in self.events("held")}.values())

    def serve(self):
        enough = len(self.holds()) + GRANTS
        until(lambda: pass_time(1) or len(self.holds()) >= enough, "locks are granted", SECONDS)

    def await_check(self, host):
        until(lambda: host.run(self._check) or pass_time(2), "the check passes", SECONDS)

    def lose_and_rebuild(self, region):
        lost = [host for host in self.hosts if host.machine.region == region]
        holder, operator, _ = survivors = [host for host in self.hosts if host not in lost]
        assert holder.ask("take_kept_lock", SECONDS)
        with ExitStack() as silence:
            # A lost datacenter closes no connection, and refuses none.
            for host in survivors:
                silence.enter_context(machines.dropping(host.machine, [it.machine for it in lost]))
            for host in lost:
                host.destroy()
            began = time.monotonic()
            self._note_what_survives(operator, region)
            assert operator.run(self._drop.replace(" us ", f" {region} "))
            dropped = time.monotonic()
            assert not operator.ask("take_kept_lock", 3), "a held lock was granted"
            self.serve()
        started = time.monotonic()
        for host in lost:
            host.start()
        for host in lost:
            assert not host.ask("take_kept_lock", 3), "a held lock was granted"
        self.await_check(lost[0])
        rebuilt = time.monotonic()
        self._check_keys(operator, *lost)
        self.serve()
        assert holder.ask("release_kept_lock")
        report(
            f"{region}: dropped in {dropped - began:.0f} s, rebuilt in {rebuilt - started:.0f} s"
        )

    def _note_what_survives(self, survivor, region):
        """An atomic write crosses to the other region before it is acknowledged."""
        theirs = self.written("ordinary", region) - self.expected["ordinary"]
        self._lost["ordinary"] |= theirs - set(survivor.ask("found", "ordinary", [*theirs]))
        self.expected = {kind: self.written(kind) for kind in KINDS}

    def _check_keys(self, *readers):
        for kind, keys in self.expected.items():
            assert keys
            for host in readers:
                missing = keys - set(host.ask("found", kind, [*keys]))
                assert not missing, f"{host.machine.name} lacks {kind} keys: {sorted(missing)}"

    def judge(self):
        self.expected = {kind: self.written(kind) for kind in KINDS}
        self.serve()  # meanwhile the last writes reach the other region
        self._check_keys(*self.hosts)
        for earlier, later in pairwise(holds := self.holds()):
            assert earlier[1] < later[0], f"two holders: {earlier} and {later}"
            assert earlier[2] < later[2], f"the token went back: {earlier} and {later}"
        for kind, keys in self.expected.items():
            lost = len(self._lost[kind])
            report(f"{kind} keys: all {len(keys)} are there; {lost} more never reached a survivor")
        report(f"{len([*self.events('failed read')])} reads of the checks had to be repeated")
        report(f"the lock was granted {len(holds)} times, never to two holders")


def report(line):
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def main(folder):
    site = TwoRegions(folder)
    for host in site.hosts:
        host.start()
    site.await_check(site.hosts[-1])
    site.serve()
    # The survivor becomes the first region, so only the third loss is that of a second one.
    for region in ("eu", "us", "us"):
        site.lose_and_rebuild(region)
    site.judge()
    for host in site.hosts:
        host.destroy()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
