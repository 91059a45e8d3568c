"""The rows about backups, imports, exports and the commands for keys."""

import gzip
import io
import json
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from random import Random
from shutil import copytree, ignore_patterns
from unittest import mock
from zoneinfo import ZoneInfo

import dynamokv
from dynamokv import Index, backup
from tests.support.ports import free_addresses
from tests.upgrade.programs.breaks.rows import command, expect, gets, member, row
from tests.waiting import SECONDS, until

EMAIL = Index("email", field="email", unique=True)
USERS = {"ada": {"email": "a@x"}, "bob": {"email": "b@x"}}


def saved(*indexes):
    """What was stored: a backup of ``USERS`` with these indexes, in the function's folder."""

    def store(app):
        with member() as kv:
            users = kv.atomic("users", indexes=indexes)
            for index in indexes:
                users.create_index(index)
            users.batch_put(USERS)
            backup.create(kv, app.folder, share=1)

    return store


def exported(kv, **options):
    backup.export_to(kv, file := io.BytesIO(), share=1, **options)
    return file.getvalue().decode().splitlines(keepends=True)


def flag(option, stepped):
    return [option] if stepped else []


@row("status 2", "--keep-existing", stored=saved())
def restore_over_keys(app, stepped):
    with member() as kv:
        kv.atomic("users").put("ada", "newer")
        command("restore", kv.address, app.folder, *flag("--keep-existing", stepped))
        expect(dict(kv.atomic("users").items()), USERS | {"ada": "newer"})


@contextmanager
def no_snapshot():
    """Real trouble would have to end eight snapshots in a row, each at the right moment."""
    from dynamokv.bulk.snapshot import RingSnapshot, SnapshotLost

    lost = SnapshotLost("a member does not answer")
    lost.is_final = True
    with mock.patch.object(RingSnapshot, "take", side_effect=lost):
        yield


def save_without_snapshot(app, *options):
    with member() as kv, no_snapshot():
        kv.atomic("users").batch_put(USERS)
        command("backup", kv.address, app.folder, *options)


@row("status 5")
def backup_without_snapshot(app, stepped):
    save_without_snapshot(app, *flag("--accept-no-snapshot", stepped))
    expect([it.keys for it in backup.find(app.folder)], [2])


@row("status 2", "--require-snapshot")
def require_snapshot(app, stepped):
    with member() as kv:
        kv.atomic("users").batch_put(USERS)
        command("backup", kv.address, app.folder, *flag("--require-snapshot", not stepped))
    expect([it.consistent for it in backup.find(app.folder)], [True])


@row("status 5", stored=save_without_snapshot)
def restore_without_snapshot(app, stepped):
    with member() as kv:
        command("restore", kv.address, app.folder, *flag("--accept-no-snapshot", stepped))
        expect(dict(kv.atomic("users").items()), USERS)


def crash_two_members(app):
    """Copies their directories while they run. At a clean stop, one hands over to the other."""
    first, second = free_addresses(2)
    running, join = app.folder / "running", partial(dynamokv.join, seeds=[first], partitions=2)
    with join(first, data_dir=running / "a") as kv, join(second, data_dir=running / "b"):
        until(lambda: kv.status()["replicas"] == 2, "both members own all keys")
        kv.atomic("users").batch_put(USERS, timeout=SECONDS).raise_for_errors()
        copytree(running, app.folder, ignore=ignore_patterns("*.sock"), dirs_exist_ok=True)


@row("NoSnapshot", stored=crash_two_members)
def rescue_of_minority(app, stepped):
    directories = [app.folder / name for name in ("ab" if stepped else "a")]
    command("rescue", *directories, app.folder / "rescued")
    with member() as kv:
        backup.restore(kv, app.folder / "rescued")
        expect(dict(kv.atomic("users").items()), USERS)


@row("UsageError", "nothing was restored", stored=saved())
def restore_against_index(app, stepped):
    """0.9.0 wrote the items that the index took, and then failed for the others."""
    with member() as kv:
        users = kv.atomic("users")
        users.create_index(EMAIL)
        users["eve"] = USERS["ada"]
        if stepped:
            users["eve"] = {"email": "e@x"}
        try:
            backup.restore(kv, app.folder, overwrite=True)
        except Exception:
            if stepped or "bob" not in users:
                raise
        expect(users["bob"], USERS["bob"])


@row("UsageError", "email", stored=saved(EMAIL))
def restore_without_index(app, stepped):
    with member() as kv:
        users = kv.atomic("users")
        users.create_index(Index("city", field="city"))
        if stepped:
            users.drop_index("email")
        backup.restore(kv, app.folder)
        expect(dict(users.items()), USERS)


BY_FUNCTION = Index("email", lambda user: user["email"], unique=True)


@row("IndexNotReady", stored=saved(BY_FUNCTION))
def unique_after_restore(app, stepped):
    with member() as kv:
        backup.restore(kv, app.folder)
        users = kv.atomic("users", indexes=[BY_FUNCTION])
        if stepped:
            users.create_index(BY_FUNCTION)
        expect(users.add("eve", {"email": "e@x"}, timeout=2), True)


REPORT = Random(0).randbytes(1_000_000).hex()


@contextmanager
def celery_results(kv):
    from celery import Celery

    with Celery(backend=f"dynamokv://{kv.address}") as celery, celery.backend.store:
        yield celery.backend


@row("SerializationError")
def plain_large_read(_, stepped):
    with member() as kv, celery_results(kv) as results:
        results.mark_as_done("task", REPORT)
        if stepped:
            expect(results.get_result("task") == REPORT, True)
        else:
            [key] = kv.atomic("celery").keys()
            expect(kv.atomic("celery").get(key), None)


@row("UsageError", "dynamokv.parts")
def missing_parts(app, stepped):
    """An export is imported one bucket at a time."""
    with member() as kv, celery_results(kv) as results:
        results.mark_as_done("task", REPORT)
        entries = [json.loads(it) for it in exported(kv)]
    for entry in entries:
        entry.pop("export_position", None)
    with member() as kv, celery_results(kv) as results:
        for bucket in ("dynamokv.parts", "celery") if stepped else ("celery", "dynamokv.parts"):
            lines = [json.dumps(it) for it in entries if it["bucket"] == bucket]
            backup.import_from(kv, app.file("bucket.jsonl", "\n".join(lines)))
        expect(results.get_result("task") == REPORT, True)


@row(gets(False), stored=saved())
def restore_output(app, stepped):
    with member() as kv:
        output = command("restore", kv.address, app.folder, *flag("--json", stepped))
    expect(json.loads(output)["written"] == 2 if stepped else "2 keys written" in output, True)


@row(gets(2), stored=saved())
def keep_of_other_ring(app, stepped):
    if stepped:
        [manifest] = app.folder.glob("*/manifest")
        manifest.unlink()
    with member() as kv:
        kv.put("ada", 1)
        backup.create(kv, app.folder, keep=1, share=1)
    expect(len(backup.find(app.folder)), 1)


@row("BackupError", "--name", stored=saved())
def shared_target(app, stepped):
    with member(cluster="staging") as kv:
        kv.put("ada", 1)
        name = backup.create(kv, app.folder, share=1).name
    expect(backup.verify(app.folder, name=name if stepped else None), (name, 1))


@row("UsageError", "typo")
def empty_selection(_, stepped):
    with member() as kv:
        kv.bucket("users").put("ada", 1)
        lines = exported(kv, bucket=["users"] if stepped else ["users", "typo"])
    expect([json.loads(it)["key"] for it in lines], ["ada"])


@row(gets(["bucket", "export_position", "key", "value"]))
def export_position(_, stepped):
    with member() as kv:
        kv.bucket("users").put("ada", 1)
        [entry] = map(json.loads, exported(kv))
    if stepped:
        del entry["export_position"]
    expect(sorted(entry), ["bucket", "key", "value"])


@row(gets("2027-01-09T12:00:00+01:00[Europe/Berlin]"))
def exported_zone(_, stepped):
    with member() as kv:
        kv.put("noon", datetime(2027, 1, 9, 12, tzinfo=ZoneInfo("Europe/Berlin")))
        [entry] = map(json.loads, exported(kv))
    [text] = entry["value"].values()
    expect(text.partition("[")[0] if stepped else text, "2027-01-09T12:00:00+01:00")


@row("UsageError", "--accept-missing")
def cut_export(app, stepped):
    with member() as kv:
        kv.bucket(app.name).batch_put(dict.fromkeys("abc", 1))
        head = app.file("head.jsonl", "".join(exported(kv)[:2]))
    command("import", app.kv.address, head, *flag("--accept-missing", stepped))
    expect(len([*app.bucket().keys()]), 2)


@row("UsageError", "--accept-missing")
def empty_file(app, stepped):
    app.command("import", app.file("empty.jsonl", ""), *flag("--accept-missing", stepped))
    expect([*app.bucket().keys()], [])


@row("UsageError", "empty")
def empty_csv(app, stepped):
    app.command("import", app.file("empty.csv", "key,value\n" if stepped else ""))
    expect([*app.bucket().keys()], [])


@contextmanager
def redis_with(keys):
    from tests.support.redis_server import redis_server

    with redis_server() as server:
        server.client.mset(keys)
        yield server


@row("BackupError", "--accept-missing")
def redis_hashes(app, stepped):
    with redis_with({"user:ada": "tea"}) as redis:
        redis.client.hset("cart:ada", "tea", 1)
        backup.import_redis(app.kv, redis.url, bucket=app.name, match="user:*" if stepped else "*")
    expect(dict(app.bucket().items()), {"user:ada": b"tea"})


@row("BackupError", "primary")
def redis_replica(app, stepped):
    with redis_with({"ada": "tea"}) as redis:
        if not stepped:
            redis.client.replicaof(*free_addresses(1)[0].split(":"))
        backup.import_redis(app.kv, redis.url, bucket=app.name)
    expect(dict(app.bucket().items()), {"ada": b"tea"})


@row("UsageError", "--key-prefix")
def redis_key_prefix(_, stepped):
    from dynamokv.contrib.cachelib import DynamoKVCache

    with redis_with({"hits": "41"}) as redis, member() as kv:
        backup.import_for(kv, redis.url, "cachelib", key_prefix="" if stepped else None)
        expect(DynamoKVCache(kv).get("hits"), 41)


@row("UsageError", "--atomic")
def import_kind(app, stepped):
    app.atomic().put("bob", "milk")
    app.command("import", app.file("carts.csv", "key,value\nada,tea\n"), *flag("--atomic", stepped))
    expect(app.atomic().get("ada"), "tea" if stepped else None)


@row("status 1")
def dry_run_ring(app, stepped):
    """The ring is named by a directory whose shared member does not run."""
    file = app.file("carts.csv", "key,value\nada,tea\n")
    output = command("import", *flag(app.folder, not stepped), file, "--dry-run")
    expect("tea" in output, True)


@row("UsageError", "--bucket")
def unused_option(app, stepped):
    file = app.file("users.jsonl", json.dumps({"bucket": app.name, "key": "ada", "value": 1}))
    command("import", app.kv.address, file, *flag("--bucket=other", not stepped))
    expect(app.bucket()["ada"], 1)


@row("UsageError", "--expires-column")
def ttl_as_unix_time(app, stepped):
    tomorrow = int(datetime.now().astimezone().timestamp()) + 86_400
    file = app.file("sessions.csv", f"key,value,ttl\nada,tea,{tomorrow}\n")
    app.command("import", file, *flag("--expires-column=ttl", stepped))
    expect(app.bucket()["ada"], "tea")


@row("UsageError", "--expires-column")
def ttl_in_table(app, stepped):
    file = app.file("hosts.csv", "host,ttl\nexample.org,300\n")
    app.command("import", file, "--key-column=host", *flag("--expires-column=", stepped))
    expect(app.bucket()["example.org"], {"host": "example.org", "ttl": "300"})


@row("UsageError", "--expires-column")
def future_time(app, stepped):
    due = int(datetime.now().timestamp()) + 86_400
    item = {"id": {"S": "a"}, "due": {"N": str(due)}}
    file = app.file("bills.json", json.dumps({"Items": [item]}))
    table = ["--format=dynamodb", "--key-column=id"]
    app.command("import", file, *table, *flag("--expires-column=", stepped))
    expect(app.bucket()["a"], {"id": "a", "due": due})


@row("UsageError", "--as-listed")
def cassandra_header(app, stepped):
    file = app.file("users.csv", "ada,Ada\n")
    table = ["--format=cassandra", "--columns=id text, name text", "--key-column=id"]
    app.command("import", file, *table, *flag("--as-listed", stepped))
    expect(app.bucket()["ada"], {"id": "ada", "name": "Ada"})


@row("UsageError", "--accept-missing")
def dynamodb_folder(app, stepped):
    (app.folder / "data").mkdir()
    item = json.dumps({"Item": {"id": {"S": "ada"}}})
    (app.folder / "data" / "1.json.gz").write_bytes(gzip.compress(item.encode()))
    app.command("import", app.folder, "--key-column=id", *flag("--accept-missing", stepped))
    expect(app.bucket()["ada"], {"id": "ada"})


@row("UsageError", "Total")
def row_of_totals(app, stepped):
    file = app.file("sales.csv", "key,city,sold\nada,Rome,2\n" + ("" if stepped else "Total,,2\n"))
    app.command("import", file)
    expect(app.bucket()["ada"], {"city": "Rome", "sold": "2"})


@row(gets(True))
def put_keeps_expiry(app, stepped):
    app.bucket().put("ada", "tea", ttl=3600)
    app.command("put", "ada", "milk", *flag("--no-ttl", stepped))
    expect(app.bucket().read("ada").ttl is not None, False)


@row("status 2", "--ordinary")
def new_key_among_other_kinds(app, stepped):
    app.atomic().put("bob", "atomic")
    app.command("put", "ada", "tea", *flag("--ordinary", stepped))
    expect(app.bucket()["ada"], "tea")


@row("status 2", "--ordinary")
def key_of_several_kinds(app, stepped):
    app.bucket().put("ada", "ordinary")
    app.atomic().put("ada", "atomic")
    expect(app.command("get", "ada", *flag("--ordinary", stepped)), "ordinary\n")
