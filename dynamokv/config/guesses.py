"""Advice for a user who tries a setting of another store: Riak, Cassandra, Redis, MongoDB or etcd.

For an unknown setting, errors normally suggest the known name with the nearest spelling. That would
mislead here: for ``resolver``, it would suggest ``remove_after``. The names of other stores are not
accepted as aliases, because few of them mean exactly the same as one of our settings.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from typing import Final

_ADVICE: Final = {
    "replication_factor replication replicas num_replicas replica_count rf n_val copies": (
        "the replication factor is the members' setting {n}"
    ),
    "r w rw quorum read_quorum write_quorum consistency_level read_consistency write_consistency "
    "consistent_read read_concern write_concern": (
        "{consistency} sets both R and W, to ONE, QUORUM, ALL or a number of replicas. To make "
        "them differ, pass consistency= to get() or put()"
    ),
    "pr pw sloppy sloppy_quorum strict_quorum": (
        "only a key's owners count towards a quorum, unless {consistency} is SLOPPY_QUORUM or ANY"
    ),
    "dw sync fsync appendfsync journal durable durable_writes": (
        "the members' setting {durability} says when writes are synced to disk"
    ),
    "resolver conflict_resolver conflict_resolution merge allow_mult siblings last_write_wins": (
        "each bucket has its own resolver, as in kv.bucket('carts', resolver='union')"
    ),
    "ttl default_ttl default_time_to_live expire": "pass ttl= to kv.bucket() or put()",
    "bucket keyspace table table_name namespace collection": (
        "keys are grouped in buckets, as in kv.bucket('carts')"
    ),
    "nodes seeds peers hosts members servers endpoints contact_points seed_nodes startup_nodes "
    "bootstrap_servers initial_cluster": (
        "a member finds its ring by the addresses in {seeds}, and a client by those in {nodes}"
    ),
    "host hostname port bind listen listen_address": (
        "a member listens at the 'host:port' in {address}, and a client connects to {nodes}"
    ),
    "url uri endpoint_url": "pass a URL to dynamokv.from_url()",
    "vnodes virtual_nodes num_tokens ring_size shards": (
        "the members' setting {partitions} divides the ring, and {weight} sets a member's share"
    ),
    "dc datacenter local_dc": "a datacenter is called {region}",
    "rack az availability_zone": "a rack or an availability zone is called {zone}",
    "path dir directory db_path storage_path": "a member keeps its files in {data_dir}",
    "backend storage storage_backend": "the members' setting {engine} chooses the storage engine",
    "maxmemory": "the members' setting {memory_bytes_max} or {data_bytes_max} limits the data",
    "user username password auth ssl tls": (
        "a ring has no users or certificates: {secret_file} encrypts and authenticates its traffic"
    ),
    "connect_timeout socket_timeout socket_connect_timeout": (
        "{request_timeout} limits a call, and the argument timeout the wait to join or connect"
    ),
}
"""Each key lists names that users may try. In the advice, our own settings are in braces."""


def advice_for_guess(
    name: str, shown: Callable[[str], str] = str, of_members: Collection[str] = ()
) -> str | None:
    """What to use in place of an unknown setting, or None if it may just be misspelt.

    Args:
        shown: spells one of our settings as the user has to write it.
        of_members: the settings that a member would have accepted.
    """
    letters = re.sub("[-_]", "", name.lower())
    for guesses, advice in _ADVICE.items():
        if letters in guesses.replace("_", "").split():
            return re.sub(r"\{(\w+)\}", lambda found: shown(found[1]), advice)
    if name in of_members:
        return "only members have this setting: a client stores no data, and connects to nodes"
    return None
