// Checks for the programs that test applications: see application.sh.

const { deepStrictEqual } = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const { inspect, isDeepStrictEqual } = require("node:util");

// In milliseconds. It only ends hangs.
const TIMEOUT = 60_000;

function check(description, actual, expected) {
  deepStrictEqual(actual, expected, `${description}: ${inspect(actual)}, expected ${inspect(expected)}`);
}

// Calls `probe` until it returns the expected value.
async function until(description, probe, expected) {
  const deadline = Date.now() + TIMEOUT;
  let actual;
  while (!isDeepStrictEqual((actual = await probe()), expected) && Date.now() < deadline) await sleep(50);
  check(description, actual, expected);
}

module.exports = { TIMEOUT, check, until };
