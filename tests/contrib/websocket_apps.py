"""``python -m tests.contrib.websocket_apps KIND URL FD``: a server with the real library, which
listens on an inherited socket. ``test_websocket_servers.py`` starts them."""

import sys


def socketio_threads(url, fd):
    import socketio
    from werkzeug.serving import make_server

    from dynamokv.contrib.socketio import DynamoManager

    manager = DynamoManager(url, missed_event="missed")
    sio = socketio.Server(async_mode="threading", client_manager=manager)

    @sio.event
    def do(sid, method, arguments):
        return getattr(sio, method)(*arguments)

    make_server("127.0.0.1", 0, socketio.WSGIApp(sio), threaded=True, fd=fd).serve_forever()


def socketio_asyncio(url, fd):
    import socketio

    from dynamokv.contrib.socketio import AsyncDynamoManager

    manager = AsyncDynamoManager(url, missed_event="missed")
    sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager)

    @sio.event
    async def do(sid, method, arguments):
        return await getattr(sio, method)(*arguments)

    serve(socketio.ASGIApp(sio), fd)


urlpatterns = []


def django_channels(url, fd):
    from asgiref.sync import async_to_sync
    from channels.generic.websocket import AsyncJsonWebsocketConsumer
    from channels.layers import get_channel_layer
    from channels.routing import ProtocolTypeRouter
    from django.conf import settings
    from django.core.asgi import get_asgi_application
    from django.http import HttpResponse
    from django.urls import path

    layer = "dynamokv.contrib.channels.DynamoChannelLayer"
    settings.configure(
        ALLOWED_HOSTS=["*"],
        ROOT_URLCONF=__name__,
        INSTALLED_APPS=["dynamokv.contrib.django"],
        CACHES={"default": {"BACKEND": "dynamokv.contrib.django.DynamoCache", "LOCATION": url}},
        CHANNEL_LAYERS={"default": {"BACKEND": layer, "CONFIG": {"missed_type": "missed"}}},
    )

    class Chat(AsyncJsonWebsocketConsumer):
        groups = ("room",)

        async def receive_json(self, content):
            await self.channel_layer.group_send("room", {"type": "line", "text": content})

        async def line(self, message):
            await self.send_json(message["text"])

        async def missed(self, message):
            await self.send_json("missed")

    def announce(request, text):
        async_to_sync(get_channel_layer().group_send)("room", {"type": "line", "text": text})
        return HttpResponse()

    urlpatterns.append(path("announce/<text>", announce))
    serve(ProtocolTypeRouter({"http": get_asgi_application(), "websocket": Chat.as_asgi()}), fd)


def serve(application, fd):
    import uvicorn

    uvicorn.run(application, fd=fd, lifespan="off", log_level="warning")


if __name__ == "__main__":
    globals()[sys.argv[1]](sys.argv[2], int(sys.argv[3]))
