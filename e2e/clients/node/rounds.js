// Tests the operations of ioredis: rounds.js SERVER NODE...
//
// They are executed with a single server and with the cluster of the nodes. Then both clients write one
// key after another until standard input is closed, while a node may be killed. At the end, every
// acknowledged key must exist. The program prints the number of keys that both clients have written after
// every ten, so that the caller can follow the progress.

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { Cluster, Redis } = require("ioredis");

const RECOVERY_TIMEOUT_MS = limit(30_000);

// Only `make bench-limits` enforces limits on time. Otherwise they only end hangs.
function limit(milliseconds) {
  return process.env.E2E_LIMITS === "yes" ? milliseconds : 240_000;
}

async function singleKeys(client, name) {
  const [key, counter] = [`{${name}}-greeting`, `{${name}}-counter`];
  await client.del(key, counter);
  assert.equal(await client.set(key, "hello", "EX", 100), "OK");
  assert.equal(await client.get(key), "hello");
  assert.equal(await client.set(key, "no", "NX"), null);
  assert.ok((await client.ttl(key)) > 90);
  assert.equal(await client.incrby(counter, 41), 41);
  const replies = await client.multi().incr(counter).set(key, "changed", "PX", 200).exec();
  assert.deepEqual(replies, [[null, 42], [null, "OK"]]);
  const written = Date.now();
  while ((await client.get(key)) !== null) {
    assert.ok(Date.now() - written < limit(5_000), "a key exists long after its TTL");
    await sleep(20);
  }
}

async function manyKeys(client, name) {
  const values = Array.from({ length: 100 }, (_, number) => `${number}`);
  const keys = values.map((number) => `${name}-many-${number}`);
  await Promise.all(keys.map((key, number) => client.set(key, number)));
  assert.deepEqual(await Promise.all(keys.map((key) => client.get(key))), values);
  // In a cluster, the keys of one command must be in one slot.
  if (!client.isCluster) {
    assert.deepEqual(await client.mget(keys), values);
    assert.equal(await client.del(keys), keys.length);
  }
}

async function survive(clients) {
  let ended = false;
  process.stdin.resume().on("end", () => (ended = true));
  const lastWrite = Date.now();
  const writers = clients.map(([name, client]) => ({ name, client, acknowledged: [], lastWrite }));
  let [complete, errors] = [0, 0];
  for (let number = 0; !ended; number++) {
    const write = async (writer) => {
      const key = `survive-${writer.name}-${number}`;
      try {
        await writer.client.set(key, key);
      } catch (error) {
        // The outcome is unknown. Continue with the next key.
        errors++;
        if (Date.now() - writer.lastWrite > RECOVERY_TIMEOUT_MS) throw error;
        await sleep(20);
        return false;
      }
      writer.acknowledged.push(key);
      writer.lastWrite = Date.now();
      return true;
    };
    const written = await Promise.all(writers.map(write));
    if (written.every(Boolean) && ++complete % 10 === 0) console.log("acknowledged", complete);
    // The nodes and the other clients need the processors too.
    await sleep(10);
  }
  for (const { client, acknowledged } of writers) {
    for (const key of acknowledged) assert.equal(await client.get(key), key);
  }
  console.log(`${complete} acknowledged and found, ${errors} errors`);
}

async function main([server, ...nodes]) {
  const address = (text) => ({ host: text.split(":")[0], port: Number(text.split(":")[1]) });
  const clients = [
    ["ioredis", new Redis(address(server))],
    ["ioredis-cluster", new Cluster(nodes.map(address))],
  ];
  for (const [name, client] of clients) {
    await singleKeys(client, name);
    await manyKeys(client, name);
  }
  await survive(clients);
  clients.forEach(([, client]) => client.disconnect());
  console.log("done");
}

main(process.argv.slice(2)).catch((error) => {
  console.error(error);
  process.exit(1);
});
