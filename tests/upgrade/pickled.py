"""Pickles one of each result and error that an application can get, by the public API alone.

``tests/golden/pickles-0.8.0.txt`` is what ``python pickled.py`` printed with release 0.8.0.
"""

import io
import pickle
import tempfile
from base64 import b64encode

import dynamokv
from dynamokv import backup


def raised(call):
    try:
        call()
    except dynamokv.DynamoKVError as error:
        return error
    raise AssertionError("nothing was raised")


def of_ordinary_keys(kv):
    yield "receipt", kv.put("k", "v")
    yield "entry", kv.read("k")
    yield "batch", kv.batch_read(["k", ""])
    for resolver in "keep_all", "merge", "union":
        bucket = kv.bucket(resolver, resolver=resolver)
        for value in 1, 2:
            bucket.put("k", [value], context=dynamokv.REPLACE_NOTHING)
        yield resolver, bucket.read("k")
    yield "siblings", raised(lambda: kv.bucket("keep_all", resolver="keep_all").get("k"))
    yield "too-large", raised(lambda: kv.put("k" * 2000, 1))
    kv.sets("s").add("k", "v")
    yield "set", kv.sets("s").read("k")
    kv.bucket("o").ordered("p").put("k", "v")
    yield "item", kv.bucket("o").ordered("p").read("k")
    yield "watched", kv.wait("k", None)
    yield "typed", kv.bucket("t", type=int).read("k")
    with kv.subscribe("news") as news:
        kv.publish("news", "v")
        yield "message", news.get(10)


def of_atomic_keys(kv):
    users, index = kv.atomic("users"), dynamokv.Index("mail", field="mail", unique=True)
    users.put("ann", {"mail": "a"})
    yield "index", index
    yield "created", users.create_index(index)
    yield "atomic", users.read("ann")
    yield "indexes", users.indexes()
    yield "matches", list(users.query("mail", "a"))
    yield "report", users.check_index("mail")
    yield "violation", raised(lambda: users.put("bob", {"mail": "a"}))


def of_backups(kv):
    with tempfile.TemporaryDirectory() as folder:
        reports = []
        yield "summary", backup.create(kv, folder, progress=reports.append)
        yield "progress", reports[-1]
        yield "found", backup.find(folder)
        yield "restored", backup.restore(kv, folder)
    yield "bad-import", raised(lambda: backup.import_from(kv, io.BytesIO(b"{]")))
    for kind in backup.Copied, backup.Moved:
        yield kind.__name__.lower(), kind(*range(len(kind._fields)))


if __name__ == "__main__":
    with dynamokv.join() as member:
        for results in of_ordinary_keys, of_atomic_keys, of_backups:
            for name, result in results(member):
                print(name, b64encode(pickle.dumps(result)).decode())  # noqa: T201
