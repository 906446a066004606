"""Tests both Redis channel layers of Django Channels, with two servers each: see application.sh."""

import asyncio
import sys

from asgiref.testing import ApplicationCommunicator
from channels.exceptions import ChannelFull
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import get_channel_layer
from django.conf import settings
from redis import Redis

from checks import TIMEOUT, check, check_raises, until

LAYERS = {
    "core": "channels_redis.core.RedisChannelLayer",
    "pubsub": "channels_redis.pubsub.RedisPubSubChannelLayer",
}


class Chat(AsyncWebsocketConsumer):
    """Sends each message to all members of a room."""

    groups = ["room"]

    async def receive(self, text_data):
        await self.channel_layer.group_send("room", {"type": "chat.message", "text": text_data})

    async def chat_message(self, event):
        await self.send(event["text"])


async def connect(alias):
    consumer = type("Server", (Chat,), {"channel_layer_alias": alias})
    socket = ApplicationCommunicator(consumer.as_asgi(), {"type": "websocket"})
    await socket.send_input({"type": "websocket.connect"})
    check("handshake", (await socket.receive_output(TIMEOUT))["type"], "websocket.accept")
    return socket


async def chat(kind):
    sockets = [await connect(f"{kind}-{server}") for server in (0, 0, 1, 1)]
    if kind == "pubsub":
        await asyncio.to_thread(await_subscriptions)
    while sockets:
        texts = [f"{len(sockets)} members, message {number}" for number in range(5)]
        for text in texts:
            await sockets[0].send_input({"type": "websocket.receive", "text": text})
        for socket in sockets:
            check(f"chat with {kind}", [(await socket.receive_output(TIMEOUT))["text"] for _ in texts], texts)
        leaving = sockets.pop(0)
        await leaving.send_input({"type": "websocket.disconnect", "code": 1000})
        await leaving.wait(TIMEOUT)


def await_subscriptions():
    """This layer does not wait for the reply to SUBSCRIBE, so it could miss the first message."""
    redis = Redis.from_url(sys.argv[1])
    until("subscribers of the room", lambda: redis.pubsub_numsub("asgi__group__room")[0][1], 2)


async def channels(sender, receiver):
    async def receive(channel):
        return (await asyncio.wait_for(receiver.receive(channel), TIMEOUT))["type"]

    channel = await receiver.new_channel()
    await receiver.group_add("news", channel)
    await sender.group_send("news", {"type": "member"})
    await receiver.group_discard("news", channel)
    await sender.group_send("news", {"type": "no.member"})
    await sender.send(channel, {"type": "direct"})
    check("messages of a channel", [await receive(channel), await receive(channel)], ["member", "direct"])
    for number in range(sender.capacity):
        await sender.send("work", {"type": f"job.{number}"})
    with check_raises("send to a full channel", ChannelFull):
        await sender.send("work", {"type": "excess"})
    check("oldest message", await receive("work"), "job.0")
    await sender.flush()
    await sender.send("work", {"type": "new"})
    check("message after flush", await receive("work"), "new")


async def main():
    layers = {
        f"{kind}-{server}": {"BACKEND": backend, "CONFIG": {"hosts": [url]}}
        for kind, backend in LAYERS.items()
        for server, url in enumerate(sys.argv[1:])
    }
    settings.configure(CHANNEL_LAYERS=layers)
    for kind in LAYERS:
        await chat(kind)
    await channels(get_channel_layer("core-0"), get_channel_layer("core-1"))
    for alias in layers:
        await get_channel_layer(alias).flush()


asyncio.run(main())
