"""Commands, and the start and the end of a lone member. The size is the number of keys."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from typing import Any, Final

from benchmarks.harness import servers, stores
from benchmarks.harness.cluster import free_ports
from benchmarks.workloads.features.cases.bulk import LISTED
from benchmarks.workloads.features.redis_bucket import RedisBucket, flat
from benchmarks.workloads.features.scene import (
    CLIENT,
    Play,
    Scene,
    cases,
    exit_status,
    filled,
    keys,
)
from benchmarks.workloads.features.steps import Steps
from dynamokv import Node

REDIS_CONNECT: Final = """
import json, pickle, redis, sys
client = redis.from_url("redis://" + sys.argv[1])
client.ping()
"""
REDIS_IMPORT: Final = f"""{REDIS_CONNECT}
pipeline = client.pipeline(transaction=False)
for row in map(json.loads, open(sys.argv[3])):
    pipeline.set(sys.argv[2] + ":" + row["key"], pickle.dumps(row["value"]), nx=True)
pipeline.wait(1, 0).execute()
"""
REDIS_EXPORT: Final = f"""{REDIS_CONNECT}
keys = list(client.scan_iter(sys.argv[2] + ":*", count=1000))
with open(sys.argv[3], "w") as file:
    for key, data in zip(keys, client.mget(keys)):
        print(json.dumps(dict(key=key.decode(), value=pickle.loads(data))), file=file)
"""


def _command(scene: Scene, name: str, *arguments: object) -> None:
    scene.run(sys.executable, "-m", "dynamokv", name, ",".join(scene.nodes), *arguments)


def _script(scene: Scene, code: str, *arguments: object) -> None:
    scene.run(sys.executable, "-c", code, *scene.nodes, *arguments)


def _redis_cli(scene: Scene, *arguments: str) -> None:
    scene.run("redis-cli", "-u", f"redis://{scene.nodes[0]}", *arguments)


def get(scene: Scene) -> Steps[Play]:
    yield filled(scene.bucket(), 1, scene.shapes.item)
    if scene.redis:
        return Play(lambda _: _redis_cli(scene, "get", f"{scene.case.name}:k0"))
    return Play(lambda _: _command(scene, "get", "k0", "--bucket", scene.case.name))


def status(scene: Scene) -> Play:
    return Play(lambda _: _redis_cli(scene, "info") if scene.redis else _command(scene, "status"))


def connect(scene: Scene) -> Play:
    """A program that imports the library and connects."""
    ours = "import dynamokv, sys; dynamokv.connect(sys.argv[1:]).close()"
    return Play(lambda _: _script(scene, REDIS_CONNECT if scene.redis else ours))


def export(scene: Scene) -> Steps[Play]:
    yield filled(scene.bucket(LISTED), scene.size, scene.shapes.item)
    bucket = f"{LISTED}-{scene.size}"

    def call(number: int) -> None:
        path = scene.folder / f"{scene.case.name}-{number}.jsonl"
        if scene.redis:
            _script(scene, REDIS_EXPORT, bucket, path)
        else:
            _command(scene, "export", path, "--bucket", bucket)

    return Play(call)


def import_(scene: Scene) -> Play:
    path = scene.folder / f"{scene.case.name}.jsonl"
    rows = (json.dumps({"key": key, "value": scene.shapes.item}) for key in keys(scene.size))
    path.write_text("".join(f"{row}\n" for row in rows), "utf-8")

    def call(number: int) -> None:
        bucket = f"{scene.case.name}-{number}"
        if scene.redis:
            _script(scene, REDIS_IMPORT, bucket, path)
        else:
            _command(scene, "import", path, "--bucket", bucket)

    return Play(call)


class LoneMember:
    """A ring of one in the caller's process. A start ends with one get."""

    def __init__(self, scene: Scene) -> None:
        settings = {"data_dir": scene.folder / f"lone-{scene.size}", "durability": "fsync"}
        self._config = stores.node_config(settings)
        self._node: Node | None = None

    def start(self) -> Any:
        self._node = self._node or Node(config=self._config).__enter__()
        return self._node.get("k0")

    def fill(self, items: dict[str, Any]) -> None:
        assert self._node is not None
        self._node.batch_put(items).raise_for_errors()

    def stop(self) -> None:
        if self._node is not None:
            self._node.close()
        self._node = None


class LoneRedis:
    """A server without replicas. A start ends with one get."""

    def __init__(self, scene: Scene) -> None:
        import redis

        self._scene, (self._port,) = scene, free_ports(1)
        self._folder = scene.folder / f"lone-{scene.size}"
        self._folder.mkdir(exist_ok=True)
        self._client = redis.Redis(servers.HOST, self._port, retry=None)
        self._not_ready = redis.ConnectionError
        self._server: subprocess.Popen[bytes] | None = None

    def start(self) -> Steps[Any]:
        command = servers.durable_redis_command(self._folder, self._port)
        self._server = self._server or self._scene.start(*command)
        deadline = time.monotonic() + servers.START_SECONDS
        while not self._is_ready():
            if time.monotonic() > deadline:
                raise servers.ServerFailed("a lone Redis did not start")
            time.sleep(0.005)
        return RedisBucket(self._client, "lone").get("k0")

    def fill(self, items: dict[str, Any]) -> None:
        self._client.execute_command("MSET", *flat(items, "lone:"))

    def stop(self) -> None:
        if self._server is not None:
            self._server.terminate()
            exit_status(self._server)
        self._server = None

    def _is_ready(self) -> bool:
        try:
            return bool(self._client.ping())
        except self._not_ready:
            return False


def _lone(scene: Scene) -> Steps[LoneMember | LoneRedis]:
    lone = LoneRedis(scene) if scene.redis else LoneMember(scene)
    scene.at_end.append(lone.stop)
    if (yield lone.start()) is None:
        lone.fill(dict.fromkeys(keys(scene.size), scene.shapes.item))
    return lone


def join(scene: Scene) -> Steps[Play]:
    lone = yield _lone(scene)
    return Play(lambda _: lone.start(), lone.stop)


def close(scene: Scene) -> Steps[Play]:
    lone = yield _lone(scene)
    return Play(lambda _: lone.stop(), lone.start)


ALONE: Final = {"interfaces": CLIENT, "calls_max": 1}
CASES: Final = (
    *cases("command-get", [], get, **ALONE),
    *cases("command-status", [], status, **ALONE),
    *cases("connect", [], connect, **ALONE),
    *cases("command-export", [1000, 50_000], export, **ALONE),
    *cases("command-import", [1000, 50_000], import_, **ALONE),
    *cases("join", [1000, 50_000], join, **ALONE),
    *cases("close", [1000, 50_000], close, **ALONE),
)
