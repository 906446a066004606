// Fills a table with mock data, and measures a load of reads and writes.

import { api, Problem, unwrap } from '../api/client';
import { type DataSet, generateItems } from './mock-data';

/** The maximum number of items in a batch. */
const MAX_BATCH_ITEMS = 500;
/** The number of concurrent requests. A browser has six connections. */
const WORKERS = 3;

export interface MockDataOptions {
  dataSet: DataSet;
  count: number;
  bytes: number;
  seed: number;
}

/** Writes mock data until all items are written or `stop` is aborted. Written items are kept. */
export async function generate(table: string, { dataSet, count, bytes, seed }: MockDataOptions, stop: AbortSignal, report: (written: number) => void) {
  const params = { path: { table } };
  const batchItems = Math.max(1, Math.min(MAX_BATCH_ITEMS, Math.floor(2_000_000 / Math.max(bytes, 1))));
  let next = 0;
  let written = 0;
  const worker = async () => {
    while (next < count && !stop.aborted) {
      const from = next;
      next += batchItems;
      const body = generateItems(dataSet, seed, from, Math.min(batchItems, count - from), bytes);
      const { results } = await unwrap(api.POST('/api/v1/tables/{table}/kv/batch', { params, body }));
      const failed = results.find((result) => result.status >= 300);
      if (failed) throw new Problem(failed.problem?.detail ?? 'an item was rejected', failed.status);
      written += results.length;
      report(written);
    }
  };
  await Promise.all(Array.from({ length: WORKERS }, worker));
}

export interface Load {
  clients: number;
  seconds: number;
  reads: number;
  bytes: number;
}

export interface Measurement {
  /** Operations per second. */
  rate: number;
  errors: number;
  /** Latency percentiles in seconds. */
  p50: number;
  p99: number;
}

/** A latency histogram with buckets that grow by 3 %, so its size does not depend on the length of the test. */
class Histogram {
  private readonly counts = new Map<number, number>();
  total = 0;

  add(seconds: number) {
    const bucket = Math.ceil(Math.log(Math.max(seconds, 1e-5)) / Math.log(1.03));
    this.counts.set(bucket, (this.counts.get(bucket) ?? 0) + 1);
    this.total += 1;
  }

  quantile(fraction: number): number {
    let left = this.total * fraction;
    for (const [bucket, count] of [...this.counts].toSorted(([a], [b]) => a - b)) {
      left -= count;
      if (left <= 0) return 1.03 ** bucket;
    }
    return 0;
  }
}

/** Reads and writes a thousand keys that expire, and reports the results every second. */
export async function measure(table: string, { clients, seconds, reads, bytes }: Load, stop: AbortSignal, report: (measurement: Measurement) => void) {
  const url = (key: number) => `/api/v1/tables/${encodeURIComponent(table)}/kv/load-test%2F${key}`;
  const body = JSON.stringify({ value: 'x'.repeat(bytes), ttl: 600 });
  const latencies = new Histogram();
  const start = performance.now();
  const elapsed = () => (performance.now() - start) / 1_000;
  let errors = 0;
  const result = () => ({ rate: latencies.total / elapsed(), errors, p50: latencies.quantile(0.5), p99: latencies.quantile(0.99) });
  const client = async () => {
    while (!stop.aborted && elapsed() < seconds) {
      const isRead = Math.random() * 100 < reads;
      const sent = performance.now();
      const options = isRead ? {} : { method: 'PUT', headers: { 'content-type': 'application/json' }, body };
      try {
        const response = await fetch(url(Math.floor(Math.random() * 1_000)), { ...options, signal: stop });
        await response.arrayBuffer();
        // A key that does not exist yet is a successful read too.
        if (response.ok || (isRead && response.status === 404)) latencies.add((performance.now() - sent) / 1_000);
        else errors += 1;
      } catch {
        if (!stop.aborted) errors += 1;
      }
    }
  };
  const timer = setInterval(() => report(result()), 1_000);
  try {
    await Promise.all(Array.from({ length: clients }, client));
  } finally {
    clearInterval(timer);
  }
  return result();
}
