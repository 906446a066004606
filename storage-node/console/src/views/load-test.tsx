// Generates mock data and load for a table, to measure its performance before it is used.

import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';

import { Problem } from '../api/client';
import { count, time } from '../format';
import { type DataSet, dataSets } from '../load-test/mock-data';
import { generate, type Load, type Measurement, measure } from '../load-test/runs';
import { ErrorMessage } from '../parts/view';

export function LoadTest({ table }: { table: string }) {
  return (
    <>
      <MockData table={table} />
      <Measurements table={table} />
    </>
  );
}

/** A task that runs until it ends, is stopped, or the user leaves the page. */
function useTask() {
  const [state, setState] = useState<{ busy: boolean; problem?: Problem }>({ busy: false });
  const controller = useRef<AbortController>(null);
  useEffect(() => () => controller.current?.abort(), []);
  const run = async (task: (stop: AbortSignal) => Promise<void>) => {
    const current = new AbortController();
    controller.current = current;
    setState({ busy: true });
    try {
      await task(current.signal);
      setState({ busy: false });
    } catch (error) {
      current.abort();
      setState({ busy: false, problem: error instanceof Problem ? error : new Problem(String(error), 0) });
    }
  };
  return { ...state, run, stop: () => controller.current?.abort() };
}

interface NumberField {
  label: string;
  value: number;
  set: (value: number) => void;
  min: number;
  max: number;
}

function NumberField({ label, value, set, min, max }: NumberField) {
  return (
    <label>
      {label}
      <input type="number" required min={min} max={max} value={value} onInput={(event) => set(event.currentTarget.valueAsNumber)} />
    </label>
  );
}

function TaskButtons({ name, busy, stop, problem }: { name: string; busy: boolean; stop: () => void; problem: Problem | undefined }) {
  return (
    <>
      <button type="submit" class="main" disabled={busy}>
        {name}
      </button>
      {busy && (
        <button type="button" onClick={stop}>
          Stop
        </button>
      )}
      {problem && <ErrorMessage problem={problem} />}
    </>
  );
}

function MockData({ table }: { table: string }) {
  const [dataSet, setDataSet] = useState<DataSet>('people');
  const [items, setItems] = useState(10_000);
  const [bytes, setBytes] = useState(200);
  const [seed, setSeed] = useState(1);
  const [progress, setProgress] = useState<{ written: number; total: number; seconds: number }>();
  const { busy, problem, run, stop } = useTask();
  const submit = (event: Event) => {
    event.preventDefault();
    const start = performance.now();
    const report = (written: number) => setProgress({ written, total: items, seconds: (performance.now() - start) / 1_000 });
    report(0);
    void run((signal) => generate(table, { dataSet, count: items, bytes, seed }, signal, report));
  };
  return (
    <section>
      <h2>Mock data</h2>
      <p>Realistic JSON items with keys such as {dataSet}/00000001. The same seed generates the same items.</p>
      <form class="line" onSubmit={submit}>
        <label>
          Data set
          <select value={dataSet} onChange={(event) => setDataSet(event.currentTarget.value as DataSet)}>
            {dataSets.map((each) => (
              <option key={each}>{each}</option>
            ))}
          </select>
        </label>
        <NumberField label="Items" value={items} set={setItems} min={1} max={1_000_000} />
        <NumberField label="Minimum size (bytes)" value={bytes} set={setBytes} min={0} max={100_000} />
        <NumberField label="Seed" value={seed} set={setSeed} min={0} max={1_000_000} />
        <TaskButtons name="Generate" {...{ busy, stop, problem }} />
      </form>
      {progress && (
        <p role="status">
          <progress value={progress.written} max={progress.total} aria-label="Items written" /> {count(progress.written, 'item')} written
          {progress.written > 0 && `, ${count(Math.round(progress.written / progress.seconds), 'item')}/s`}
        </p>
      )}
    </section>
  );
}

interface Result {
  load: Load;
  measurement: Measurement;
}

function Measurements({ table }: { table: string }) {
  const [clients, setClients] = useState(4);
  const [seconds, setSeconds] = useState(20);
  const [reads, setReads] = useState(80);
  const [bytes, setBytes] = useState(100);
  const [results, setResults] = useState<{ current?: Result; previous?: Result }>({});
  const { busy, problem, run, stop } = useTask();
  const submit = (event: Event) => {
    event.preventDefault();
    const load = { clients, seconds, reads, bytes };
    const report = (measurement: Measurement) => setResults((before) => ({ ...before, current: { load, measurement } }));
    setResults(({ current }) => (current ? { previous: current } : {}));
    void run(async (signal) => report(await measure(table, load, signal, report)));
  };
  return (
    <section>
      <h2>Load test</h2>
      <p>
        Reads and writes from this browser, which has at most six connections. The keys start with load-test/ and expire after ten minutes. For more
        load, use <code>trilith-bench</code>.
      </p>
      <form class="line" onSubmit={submit}>
        <NumberField label="Clients" value={clients} set={setClients} min={1} max={6} />
        <NumberField label="Seconds" value={seconds} set={setSeconds} min={1} max={300} />
        <NumberField label="Reads (%)" value={reads} set={setReads} min={0} max={100} />
        <NumberField label="Value size (bytes)" value={bytes} set={setBytes} min={1} max={100_000} />
        <TaskButtons name="Start" {...{ busy, stop, problem }} />
      </form>
      {results.current && (
        <div role="status" aria-label={busy ? 'Running' : 'Result'}>
          <dl class="facts">
            <Comparison name="Throughput (ops/s)" of={({ rate }) => Math.round(rate).toLocaleString('en')} results={results} />
            <Comparison name="p50 latency" of={({ p50 }) => time(p50)} results={results} />
            <Comparison name="p99 latency" of={({ p99 }) => time(p99)} results={results} />
            <Comparison name="Errors" of={({ errors }) => errors.toLocaleString('en')} results={results} />
          </dl>
        </div>
      )}
    </section>
  );
}

interface ComparisonProps {
  name: string;
  of: (measurement: Measurement) => string;
  results: { current?: Result; previous?: Result };
}

function Comparison({ name, of, results: { current, previous } }: ComparisonProps): ComponentChildren {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{current && of(current.measurement)}</dd>
      {previous && (
        <small>
          Previous: {of(previous.measurement)} with {count(previous.load.clients, 'client')}, {previous.load.reads} % reads
        </small>
      )}
    </div>
  );
}
