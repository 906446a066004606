// A web server whose configuration is in Trilith. It follows each change without a restart:
//
//     trilith put config/greeting Hello
//     node live-config.js &
//     curl localhost:8080/Ada             # Hello, Ada!
//     trilith put config/greeting Welcome
//     curl localhost:8080/Ada             # Welcome, Ada!

import { createServer } from 'node:http';

import { connect, slot } from 'trilith';

const PREFIX = 'config/';
const config = new Map<string, string>();

const server = createServer((request, response) => {
  const name = decodeURIComponent(request.url?.slice(1) || 'world');
  response.end(`${config.get(`${PREFIX}greeting`) ?? 'Hi'}, ${name}!\n`);
});

const stop = new AbortController();
process.once('SIGINT', () => stop.abort());
process.once('SIGTERM', () => stop.abort());

// [example]
const db = await connect();
// The server keeps its last configuration during an outage, however long it is.
const options = {
  prefix: PREFIX,
  withItems: true,
  restartIfCompacted: true,
  deadlineMs: Infinity,
  signal: stop.signal,
};
try {
  for await (const event of db.watch(options)) {
    if (event.kind === 'item' || event.kind === 'put') {
      config.set(event.key.toString(), event.item.text);
    } else if (event.kind === 'delete' || event.kind === 'expire') {
      config.delete(event.key.toString());
    } else if (event.kind === 'clear') {
      for (const key of config.keys()) {
        if (slot(key) >= event.firstSlot && slot(key) <= event.lastSlot) config.delete(key);
      }
    } else if (event.kind === 'restart') {
      config.clear();
    } else if (!server.listening) {
      // All settings have been received.
      server.listen(Number(process.env.PORT ?? 8080), '127.0.0.1');
    }
  }
} catch (error) {
  if (!stop.signal.aborted) throw error;
}
// [end]
server.close();
