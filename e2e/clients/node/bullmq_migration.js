// An application with jobs in database 0 and sessions in database 1: see e2e/harness/tests/processes/redis_migration.rs.
// `serve` adds jobs faster than it runs them, until its input ends. `drain` runs the rest.

const { appendFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");
const { check, until } = require("./checks");

const MAX_WAITING_JOBS = 200;
// In milliseconds.
const JOB_TIME = 20;
const SESSION_TTL = 3_600_000;

const [server, role, journal] = process.argv.slice(2);
const options = { connection: { url: `${server}/0` } };
const sessions = new Redis(`${server}/1`);
const queue = new Queue("orders", options);

async function addOrder() {
  const order = await sessions.incr("orders");
  await sessions.set(`session:${order}`, `customer ${order}`, "PX", SESSION_TTL);
  await sessions.multi().hset(`cart:${order}`, "item", order).pexpire(`cart:${order}`, SESSION_TTL).exec();
  appendFileSync(journal, `added ${order}\n`);
  await queue.add("order", { order }, [{}, { delay: 500 }, { priority: 1 }][order % 3]);
}

async function runOrder({ data: { order } }) {
  check("the session", await sessions.get(`session:${order}`), `customer ${order}`);
  await sessions.del(`cart:${order}`);
  await sleep(JOB_TIME);
  appendFileSync(journal, `finished ${order}\n`);
}

async function main() {
  // The interval is the TTL of a key, which must not expire while two servers are compared.
  const worker = new Worker("orders", runOrder, { ...options, stalledInterval: SESSION_TTL });
  process.stdin.resume();
  if (role === "drain") {
    await until("waiting jobs", () => queue.count(), 0);
  } else {
    while (!process.stdin.readableEnded) {
      await ((await queue.count()) < MAX_WAITING_JOBS ? Promise.all([1, 2, 3].map(addOrder)) : sleep(JOB_TIME));
    }
  }
  await worker.close();
  check("jobs are left for the next server", (await queue.count()) > 0, role === "serve");
  await Promise.all([queue.close(), sessions.quit()]);
}

main();
