"""A FastAPI service with the pages of the Django site. Its sessions are ordinary keys."""

import asyncio
import gc
import logging
import os

import uvicorn
from fastapi import FastAPI, Request
from fastapi.responses import PlainTextResponse, StreamingResponse

from dynamokv import DynamoKVError
from dynamokv.contrib.asgi import Monitor, lifespan
from dynamokv.contrib.fastapi import KV, BlockingKV
from tests.nemesis.platform import pages

logging.basicConfig(level="INFO", format="%(asctime)s [%(process)d] %(levelname)s %(message)s")

app = FastAPI(lifespan=lifespan(os.environ["RING_URL"]), default_response_class=PlainTextResponse)


@app.get("/session")
@app.get("/session/{value}")
async def session(request: Request, kv: KV, value: str | None = None):
    """Answers with what the session held before."""
    key = request.cookies.get("sessionid") or os.urandom(16).hex()
    before = await kv.get(key, "logged out")
    if value is not None:
        await kv.put(key, value)
    return PlainTextResponse(before, headers={"Set-Cookie": f"sessionid={key}"})


@app.get("/counter/{action}/{key}")
def counter(kv: BlockingKV, action: str, key: str):
    return pages.counter(kv, action, key)


@app.get("/lock")
def hold_lock(kv: BlockingKV):
    return pages.hold_lock(kv)


@app.get("/note/{action}/{key}")
def note(kv: BlockingKV, action: str, key: str):
    return pages.note(kv, action, key)


@app.get("/whole")
def whole_ring(kv: BlockingKV):
    return pages.whole_ring(kv)


@app.get("/events")
async def events():
    async def one_event():
        yield "data: hello\n\n"
        await asyncio.Event().wait()

    return StreamingResponse(one_event(), media_type="text/event-stream")


@app.get("/recycle")
async def recycle():
    """This worker has served its ``--limit-max-requests``."""
    (server,) = (each for each in gc.get_objects() if type(each) is uvicorn.Server)
    server.limit_max_requests = 1
    return ""


@app.exception_handler(DynamoKVError)
async def explain(request, error):
    return PlainTextResponse(f"{type(error).__name__}: {error}", 500)


app.mount("/", Monitor())
