// Runs jobs with BullMQ while nodes are killed: see e2e/harness/tests/processes/redis_jobs.rs.

const { setTimeout: sleep } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");

const BULK_JOBS = 50;
const PRODUCERS = 2;
const CONCURRENCY = 64;
// The queue is long, so each kill finds acknowledged jobs that have not run.
const MAX_WAITING_JOBS = 2_000;
// In milliseconds. BullMQ needs about a minute to find a job whose delivery was lost.
const PROGRESS_TIMEOUT = 240_000;

const [producer, consumer] = process.argv.slice(2, 4).map((url) => ({ connection: { url } }));
const minJobs = Number(process.argv[4]);
// The jobs that are acknowledged but have not run, and those that have run.
const waiting = new Set();
const finished = new Set();
const errors = {};
let [sent, acknowledged, runs, mayStop] = [0, 0, 0, false];

const watchdog = setTimeout(() => {
  fail(`no job runs, and ${waiting.size} acknowledged ones are missing: ${[...waiting].slice(0, 20)}`);
}, PROGRESS_TIMEOUT);

function fail(message) {
  console.error(message, errors);
  process.exit(1);
}

function countError(error) {
  const kind = error.message.replace(/\d+/g, "N");
  errors[kind] = (errors[kind] ?? 0) + 1;
}

async function produce(queue) {
  while (acknowledged < minJobs || !mayStop) {
    while (waiting.size >= MAX_WAITING_JOBS) await sleep(10);
    const numbers = Array.from({ length: BULK_JOBS }, () => sent++);
    try {
      await queue.addBulk(numbers.map((number) => ({ name: "job", data: { number } })));
    } catch (error) {
      countError(error);
      await sleep(100);
      continue;
    }
    acknowledged += numbers.length;
    for (const number of numbers) if (!finished.has(number)) waiting.add(number);
  }
}

async function handle(job) {
  runs++;
  finished.add(job.data.number);
  waiting.delete(job.data.number);
  watchdog.refresh();
}

async function main() {
  process.on("SIGUSR2", () => (mayStop = true));
  process.stdin.on("end", () => fail("the test has ended")).resume();
  const queue = new Queue("jobs", { ...producer, defaultJobOptions: { removeOnComplete: true } });
  // By default, a job fails if its delivery is lost twice.
  const options = { ...consumer, concurrency: CONCURRENCY, maxStalledCount: 100, autorun: false };
  const worker = new Worker("jobs", handle, options);
  for (const emitter of [queue, worker]) await emitter.on("error", countError).waitUntilReady();
  worker.run().catch(console.error).then(() => fail("the worker has exited"));
  console.log("started");
  await Promise.all(Array.from({ length: PRODUCERS }, () => produce(queue)));
  while (waiting.size > 0) await sleep(50);
  console.log(`${acknowledged} acknowledged jobs have run, with ${runs - finished.size} repetitions`, errors);
  process.exit(0);
}

main();
