// Tests the queues, workers, events, flows and schedulers of BullMQ: see application.sh.

const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");
const { TIMEOUT, check, until } = require("./checks.js");

const [producer, consumer] = process.argv.slice(2).map((url) => ({ connection: { url } }));
const queue = failOnError(new Queue("jobs", producer));
const order = [];
let ticks = 0;

const handlers = {
  append: (job) => order.push(job.data.word),
  echo: (job) => job.data,
  now: () => Date.now(),
  tick: () => ++ticks,
  async report(job) {
    await job.log("half done");
    await job.updateProgress(50);
  },
  flaky(job) {
    if (job.attemptsStarted < job.data.attempts) throw new Error("this attempt fails");
    return job.attemptsStarted;
  },
  async sum(job) {
    return Object.values(await job.getChildrenValues()).reduce((sum, value) => sum + value, job.data.number);
  },
};

// BullMQ reports failed commands as events, and continues.
function failOnError(emitter) {
  return emitter.on("error", (error) => {
    console.error(error);
    process.exit(1);
  });
}

async function result(job) {
  await until(`state of the job ${job.name}`, () => job.getState(), "completed");
  return (await queue.getJob(job.id)).returnvalue;
}

async function addBeforeTheWorker() {
  const append = (word, opts) => ({ name: "append", data: { word }, opts });
  const [low, , , , removed] = await queue.addBulk([
    append("low", { priority: 2_000_000 }),
    append("high", { priority: 1 }),
    append("plain", { deduplication: { id: "once" } }),
    append("front", { lifo: true }),
    append("removed"),
    append("duplicate", { deduplication: { id: "once" } }),
  ]);
  await removed.remove();
  check("counts", await queue.getJobCounts("wait", "prioritized"), { wait: 2, prioritized: 2 });
  return low;
}

async function results() {
  const data = { text: "grüße", numbers: [1, 2.5, Number.MAX_SAFE_INTEGER], nothing: null };
  check("result", await result(await queue.add("echo", data)), data);
  const options = { attempts: 3, backoff: { type: "exponential", delay: 50 } };
  check("attempts", await result(await queue.add("flaky", { attempts: 3 }, options)), 3);
  const failing = await queue.add("flaky", { attempts: 2 });
  const reasons = async () => (await queue.getFailed()).map((job) => job.failedReason);
  await until("failed jobs", reasons, ["this attempt fails"]);
  await failing.retry();
  check("manual retry", await result(failing), 2);
}

async function events() {
  // Without an id, a listener could miss the events before its first read.
  const listener = failOnError(new QueueEvents("jobs", { ...producer, lastEventId: "0" }));
  const progress = [];
  listener.on("progress", (event) => progress.push(event));
  const job = await queue.add("report", {});
  await until("progress events", () => progress, [{ jobId: job.id, data: 50 }]);
  check("log", await queue.getJobLogs(job.id), { logs: ["half done"], count: 1 });
  const delayed = await queue.add("now", {}, { delay: 500 });
  const started = await delayed.waitUntilFinished(listener, TIMEOUT);
  check("a delayed job waits", started >= delayed.timestamp + 500, true);
  await listener.close();
}

async function schedules() {
  const later = await queue.add("echo", "promoted", { delay: 1_000_000 });
  await later.promote();
  check("promoted job", await result(later), "promoted");
  await queue.upsertJobScheduler("ticks", { every: 200, limit: 3 }, { name: "tick" });
  await until("runs of a scheduler", () => ticks, 3);
  await queue.removeJobScheduler("ticks");
  check("schedulers", await queue.getJobSchedulers(), []);
}

async function flows() {
  const flow = failOnError(new FlowProducer(producer));
  const sum = (number, ...children) => ({ name: "sum", queueName: "jobs", data: { number }, children });
  const tree = await flow.add(sum(1, sum(2, sum(4), sum(8)), sum(16)));
  check("flow", await result(tree.job), 31);
  await flow.close();
}

async function administration() {
  // BullMQ finds them with CLIENT LIST.
  await until("workers", async () => (await queue.getWorkers()).length, 1);
  await queue.pause();
  const job = await queue.add("echo", "resumed");
  check("paused queue", [await queue.isPaused(), await job.getState()], [true, "waiting"]);
  await queue.resume();
  check("job after resume", await result(job), "resumed");
  const completed = await queue.getCompletedCount();
  check("cleaned jobs", (await queue.clean(0, 5, "completed")).length, 5);
  check("jobs after clean", await queue.getCompletedCount(), completed - 5);
}

async function main() {
  const last = await addBeforeTheWorker();
  const worker = failOnError(new Worker("jobs", async (job) => handlers[job.name](job), consumer));
  await result(last);
  check("order of the jobs", order, ["front", "plain", "high", "low"]);
  for (const round of [results, events, schedules, flows, administration]) await round();
  await worker.close();
  await until("workers after close", () => queue.getWorkers(), []);
  await queue.obliterate();
  check("jobs after obliterate", await queue.getJobs(), []);
  await queue.close();
}

main();
