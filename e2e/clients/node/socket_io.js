// Tests two socket.io servers that are connected by the Redis adapter: see application.sh.

const { once } = require("node:events");
const http = require("node:http");
const { createAdapter } = require("@socket.io/redis-adapter");
const { Redis } = require("ioredis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { TIMEOUT, check, until } = require("./checks.js");

// Starts a server, and connects a client to it.
async function start(url, name) {
  const publisher = new Redis(url);
  const subscriber = publisher.duplicate();
  const listener = http.createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const server = new Server(listener, { adapter: createAdapter(publisher, subscriber) });
  server.on("connection", (socket) => {
    socket.data.name = name;
    socket.join(name);
  });
  server.on("name", (reply) => reply(name));
  // The reply follows those to the subscriptions of the adapter.
  await subscriber.ping();
  const client = io(`http://127.0.0.1:${listener.address().port}`);
  const messages = [];
  client.on("news", (message) => messages.push(message));
  client.on("name", (reply) => reply(name));
  await until(`${name} is connected`, () => client.connected, true);
  return { server, client, messages };
}

async function main() {
  const left = await start(process.argv[2], "left");
  const right = await start(process.argv[3], "right");
  const names = async (sockets) => (await sockets.fetchSockets()).map((socket) => socket.data.name).sort();
  for (const { server } of [left, right]) {
    // The adapter counts the servers with PUBSUB NUMSUB, and waits for that many responses.
    check("servers", await server.of("/").adapter.serverCount(), 2);
    check("fetchSockets", await names(server), ["left", "right"]);
  }

  const binary = Buffer.from([0, 13, 10, 255]);
  const numbers = [...Array(100).keys()];
  left.server.to("left").emit("news", "only left");
  left.server.to("right").emit("news", binary);
  for (const number of numbers) left.server.emit("news", number);
  await until("messages of the other server", () => right.messages, [binary, ...numbers]);
  await until("messages of the same server", () => left.messages, ["only left", ...numbers]);

  const acknowledgements = await right.server.timeout(TIMEOUT).emitWithAck("name");
  check("acknowledgements", acknowledgements.sort(), ["left", "right"]);
  check("serverSideEmit", await right.server.serverSideEmitWithAck("name"), ["left"]);
  left.server.in("right").socketsJoin("room");
  await until("members after socketsJoin", () => names(left.server.in("room")), ["right"]);
  right.server.in("left").disconnectSockets();
  await until("connected after disconnectSockets", () => left.client.connected, false);
  await left.server.close();
  await until("servers after close", () => right.server.of("/").adapter.serverCount(), 1);
  process.exit(0);
}

main();
