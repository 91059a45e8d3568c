"""A Django site grows from one recipe to the next: ``python -m tests.recipe.growth 1,2,3 new DIR``.

The arguments are its numbers of hosts, and whether the ``old`` or the ``new`` hosts get each URL
first. It runs in namespaces, as ``hosts.py`` does.
"""

import sys
from pathlib import Path

from tests.recipe.hosts import get, report, set_up

RECIPES = {1: "one host", 2: "two hosts", 3: "hosts"}


def restart(hosts, size):
    for host in hosts:
        host.stop()
        host.recipe = RECIPES[size]
        host.start_again()
        host.wait_until_ready()


def add(hosts, size):
    for host in hosts:
        host.recipe = RECIPES[size]
        host.start()
    if len(hosts) > 1:  # most seeds serve even without the old host, as a ring of their own
        for host in hosts:
            host.wait_until_ready()


def log_in_and_check(hosts, cookies):
    for host in hosts * 10:
        name = f"user{len(cookies)}"
        cookies[name] = get(host, f"/login/{name}")[1]
    for host in hosts:
        assert [get(host, "/", cookie)[0] for cookie in cookies.values()] == list(cookies)
    report(f"{len(cookies)} users are logged in on {len(hosts)} hosts")


def main(sizes, first, folder):
    founder, original, third, *_ = set_up("Django", folder)
    old, cookies = [], {}
    for size in sizes:
        hosts = [original, founder, third][:size]
        restart(old if first == "old" else [], size)
        add(hosts[len(old) :], size)
        restart(old if first == "new" else [], size)
        for host in hosts:
            host.wait_until_ready()
            host.wait_until_healthy(size)
        log_in_and_check(hosts, cookies)
        if size == 2:
            original.stop()
            log_in_and_check([founder], cookies)
            original.start_again()
            original.wait_until_healthy(size)
        old = hosts


if __name__ == "__main__":
    main(map(int, sys.argv[1].split(",")), sys.argv[2], Path(sys.argv[3]))
