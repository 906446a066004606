// Measures the jobs per second of BullMQ: see jobs.sh.

const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const IN_FLIGHT = 64;
const WARM_UP_MS = 1000;
const DATA = "v".repeat(256);

// BullMQ reports failed commands as events, and continues.
function fail(error) {
  console.error(error);
  process.exit(1);
}

async function main(url, seconds) {
  // Each run has its own queue, because it leaves jobs behind.
  const name = `jobs-${process.pid}`;
  const queue = new Queue(name, { connection: { url } }).on("error", fail);
  const worker = new Worker(name, async () => {}, { connection: { url }, concurrency: IN_FLIGHT });
  const add = () => queue.add("job", DATA, { removeOnComplete: true }).catch(fail);
  let completed = 0;
  worker.on("error", fail).on("completed", () => {
    completed += 1;
    add();
  });
  await Promise.all(Array.from({ length: IN_FLIGHT }, add));
  await once(worker, "completed");
  await sleep(WARM_UP_MS);
  const [before, start] = [completed, performance.now()];
  await sleep(seconds * 1000);
  console.log(((completed - before) * 1000) / (performance.now() - start));
  process.exit(0);
}

main(process.argv[2], Number(process.argv[3])).catch(fail);
