"""A chat whose instances are the members of a ring. A line that one instance publishes reaches the
websockets of all instances."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from fastapi import FastAPI, WebSocket, WebSocketDisconnect, status
from fastapi.responses import FileResponse
from pydantic import BaseModel, Field, ValidationError

import dynamokv
from dynamokv.contrib.asgi import Monitor, lifespan
from dynamokv.contrib.fastapi import KV

CHANNEL = "chat"

app = FastAPI(lifespan=lifespan())  # reads DYNAMOKV_ADDRESS, _SEEDS and _DATA_DIR
app.mount("/ring", Monitor())


class Line(BaseModel):
    """What a user says."""

    name: str = Field(min_length=1, max_length=30)
    text: str = Field(min_length=1, max_length=1000)


@app.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))


@app.get("/instances")
async def instances() -> list[str]:
    """The ``host:port`` of each instance, for the page to fail over. Behind a load balancer the
    list is empty, and the page reconnects to its own address."""
    return os.environ.get("CHAT_INSTANCES", "").replace(",", " ").split()


@app.websocket("/chat")
async def chat(socket: WebSocket, kv: KV) -> None:
    """Each socket has its own subscription, so a slow browser delays no other."""
    try:
        async with kv.subscribe(CHANNEL) as messages, asyncio.TaskGroup() as tasks:
            await socket.accept()  # only now, so that the user gets every later line
            tasks.create_task(publish_lines(socket, kv))
            async for message in messages:
                if message.missed:
                    await socket.send_json({"type": "missed"})
                await socket.send_json({"type": "line", **message.value})
    except* WebSocketDisconnect:
        pass
    except* ValidationError, KeyError:  # KeyError: a binary frame
        await socket.close(status.WS_1008_POLICY_VIOLATION, "send JSON with a name and a text")
    except* dynamokv.DynamoKVError:
        # This instance cannot reach the others. The page tries another one.
        await socket.close(status.WS_1013_TRY_AGAIN_LATER)


async def publish_lines(socket: WebSocket, kv: dynamokv.AsyncStore) -> None:
    """Publish what the user says, until the socket closes."""
    while True:
        line = Line.model_validate_json(await socket.receive_text())
        try:
            await kv.publish(CHANNEL, line.model_dump())
        except dynamokv.DynamoKVError:
            # It may have been delivered all the same, so the user decides whether to repeat it.
            await socket.send_json({"type": "unconfirmed", "text": line.text})
