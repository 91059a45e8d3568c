"""The workload ``web``: its proxy, and a quick run under each server."""

import asyncio
import contextlib
import json

import pytest

from benchmarks.__main__ import main
from benchmarks.harness import revisions, servers
from benchmarks.workloads.overload import web
from benchmarks.workloads.overload.web.proxy import BadStatus, Proxy, Refused

RELEASE = "72fed590"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@contextlib.asynccontextmanager
async def proxy_to(*responses):
    """A proxy with one connection. Its server gives these responses, and hangs up for None."""
    left, accepted = list(responses), []

    async def serve(reader, writer):
        accepted.append(writer)
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError):
            while await reader.readuntil(b"\r\n\r\n") and (response := left.pop(0)):
                writer.write(response)

    async with await asyncio.start_server(serve, servers.HOST, 0) as server:
        with contextlib.closing(Proxy(server.sockets[0].getsockname()[1], limit=1)) as proxy:
            yield proxy, accepted


@pytest.mark.asyncio
async def test_the_proxy_reuses_a_connection_and_refuses_a_request_at_its_limit():
    async with proxy_to(OK, OK) as (proxy, accepted):
        first, second = await asyncio.gather(proxy.get("/"), proxy.get("/"), return_exceptions=True)
        assert (first, type(second), await proxy.get("/")) == (b"ok", Refused, b"ok")
        assert (proxy.answered, len(accepted)) == (2, 1)


@pytest.mark.parametrize(
    ("response", "error"), [(OK.replace(b"200", b"500"), BadStatus), (None, ConnectionError)]
)
@pytest.mark.asyncio
async def test_a_failed_request_is_no_answer_and_frees_its_connection(response, error):
    async with proxy_to(response, OK) as (proxy, accepted):
        with pytest.raises(error):
            await proxy.get("/")
        assert await proxy.get("/") == b"ok"
        assert (proxy.answered, len(accepted)) == (1, 2)


@pytest.mark.program
@pytest.mark.timeout(240)
@pytest.mark.parametrize("other", web.OTHERS)
@pytest.mark.parametrize("server", web.SERVERS)
def test_a_quick_run_compares_the_hot_and_the_calm_instances(server, other, tmp_path):
    for package in web.SERVERS[server]:
        pytest.importorskip(package)
    if other == "redis" and (how := servers.missing("redis")):
        pytest.skip(how)
    if other == "revision" and not revisions.exists(RELEASE):
        pytest.skip(f"the commit {RELEASE} is not in this checkout's history")
    options = [] if other == "redis" else ["--stores", "dynamokv", f"--against={RELEASE}"]
    output = tmp_path / "latest.json"
    assert main(["web", "--quick", f"--servers={server}", f"--output={output}", *options]) == 0
    rows = json.loads(output.read_bytes())["rows"]
    found = {row["name"].removeprefix(f"web.{server}."): row["median"] for row in rows}
    assert {f"dynamokv.{name}" for name in web.ROWS} <= found.keys()
    assert (f"{other}.hot.local" in found) == (other == "revision")
    assert found["dynamokv.calm.failed"] == found[f"{other}.calm.failed"] == 0
    for name in "peak", "write.p90", "read.p99":
        ratio = found[f"dynamokv.{name}"] / found[f"{other}.{name}"]
        assert found[f"{other}.{name}.ratio"] == pytest.approx(ratio)
