// A producer or worker of BullMQ: see e2e/harness/tests/processes/redis_outages.rs.

const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const MAX_JOBS = 20_000;
const INTERVAL_MS = 100;

const [url, role] = process.argv.slice(2);
const connection = { url };

function logError(error) {
  console.log(error.message);
}

async function produce() {
  const queue = new Queue("jobs", { connection }).on("error", logError);
  for (let number = 0; number < MAX_JOBS; number++) {
    const job = `job-${number};`;
    await queue.add(job, {}).then(() => console.log(`acknowledged ${job}`), logError);
    await sleep(INTERVAL_MS);
  }
}

function work() {
  // By default, a job fails if its delivery is lost twice.
  const options = { connection, maxStalledCount: 100, autorun: false };
  return new Worker("jobs", async (job) => console.log(`ran ${job.name}`), options).on("error", logError).run();
}

(role === "worker" ? work() : produce()).catch(logError).then(() => process.exit(1));
