"""A balancer for the examples: each request goes to the next instance, and to another one if that
does not answer."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager

import httpx2
import uvicorn
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp

PATIENCE_SECONDS = 2.0
"""An instance that takes longer counts as gone, and the next one is asked."""


class Balancer:
    """An ASGI application in front of others. ``instances``: their ports, which may change."""

    def __init__(self, instances: Sequence[int]) -> None:
        self.instances = list(instances)
        self.http = httpx2.AsyncClient(timeout=PATIENCE_SECONDS)
        self._turn = 0

    async def __call__(self, scope, receive, send) -> None:  # type: ignore[no-untyped-def]
        """Pass one request on."""
        if scope["type"] == "http":
            request = Request(scope, receive)
            answer = await self._ask(request, await request.body())
            headers = {"content-type": answer.headers.get("content-type", "text/plain")}
            if "set-cookie" in answer.headers:
                headers["set-cookie"] = answer.headers["set-cookie"]
            await Response(answer.content, answer.status_code, headers)(scope, receive, send)

    async def _ask(self, request: Request, body: bytes) -> httpx2.Response:
        while True:
            self._turn += 1
            port = self.instances[self._turn % len(self.instances)]
            url = f"http://127.0.0.1:{port}{request.url.path}?{request.url.query}"
            headers = {"cookie": request.headers.get("cookie", "")}
            try:
                answer = await self.http.request(request.method, url, content=body, headers=headers)
            except httpx2.HTTPError:
                await asyncio.sleep(0.02)
                continue
            if answer.status_code < 500:
                return answer


@asynccontextmanager
async def serving(balancer: Balancer) -> AsyncIterator[str]:
    """Its address, while it serves."""
    async with aclosing(balancer.http), serving_app(balancer) as url:
        yield url


@asynccontextmanager
async def serving_app(app: ASGIApp) -> AsyncIterator[str]:
    """The address of any application, while it serves in this process."""
    port = free_ports(1)[0]
    options = uvicorn.Config(app, port=port, log_level="critical", lifespan="off")
    server = uvicorn.Server(options)
    task = asyncio.create_task(server.serve())
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        server.should_exit = True
        await task


def free_ports(count: int) -> list[int]:
    """Ports of this machine that nothing listens at."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports: list[int] = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports
