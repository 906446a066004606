// The load of the busiest partitions over time: a row for each partition, in the order of keys, and a column for each
// time step.

import { useEffect, useRef, useState } from 'preact/hooks';

import type { Schemas } from '../api/client';
import { clock, rate } from '../format';
import { Marks, timeTicks, type Values } from './chart';
import { incompleteMarks, periodOf } from './metrics';

type HotPartitions = Schemas['HotPartitions'];
type Hot = HotPartitions['partitions'][number];

const HEIGHT = 200;
const MAX_ROWS = 100;
const MAX_ROW_HEIGHT = 22;
/** The space for the names of tables and partitions. */
const LABEL_WIDTH = 130;
const LINE_HEIGHT = 13;
/** More labels do not fit on a phone. */
const MAX_TIME_INTERVALS = 4;

export const nameOf = ({ table, id }: { table: string; id: number }) => `${table}/${id}`;

/** The operations per second of a partition in a time step; null if they are unknown. */
export function loadOf({ readsPerSecond, writesPerSecond }: Hot, axis: Schemas['TimeAxis'], step: number): number | null {
  const [reads, writes] = [readsPerSecond[step], writesPerSecond[step]];
  if (reads == null || writes == null) return null;
  // The missing node may have served all operations.
  return reads + writes === 0 && axis.incomplete[step] ? null : reads + writes;
}

/** A logarithmic scale shows quiet partitions beside very busy ones. */
const opacityOf = (load: number, max: number) => Math.log1p(load) / Math.log1p(max);

export function HeatMap({ hot, choose }: { hot: HotPartitions; choose: (partition: string) => void }) {
  const { axis } = hot;
  const canvas = useRef<HTMLCanvasElement>(null);
  const [hovered, setHovered] = useState<{ row: number; step: number }>();
  // The busiest partitions come first.
  const shown = hot.partitions.slice(0, MAX_ROWS);
  const rows = shown.toSorted((one, other) => one.table.localeCompare(other.table) || one.firstBucket - other.firstBucket);
  const rowHeight = Math.min(MAX_ROW_HEIGHT, Math.max(2, Math.floor(HEIGHT / rows.length)));
  const { skipped } = periodOf(axis, rows, []);
  const times = axis.times.slice(skipped);
  const loads = rows.map((row) => times.map((_, step) => loadOf(row, axis, skipped + step)));
  const max = Math.max(1, ...loads.map((row) => Math.max(...row.map((load) => load ?? 0))));
  // A column begins one step before its time.
  const period = { times: [(times[0] ?? 0) - axis.stepSeconds * 1_000, ...times], skipped: 0, marks: incompleteMarks(axis) };

  useEffect(() => {
    const element = canvas.current;
    if (!element) return;
    const paint = () => draw(element, rows, loads, max, rowHeight);
    const observer = new ResizeObserver(paint);
    observer.observe(element);
    return () => observer.disconnect();
  }, [hot]);

  const locate = (event: MouseEvent) => {
    const { width } = (event.currentTarget as HTMLElement).getBoundingClientRect();
    const step = Math.floor(((event.offsetX - LABEL_WIDTH) / (width - LABEL_WIDTH)) * times.length);
    return { row: Math.floor(event.offsetY / rowHeight), step: Math.max(0, step) };
  };
  const partition = hovered && rows[hovered.row];
  const load = hovered && loads[hovered.row]?.[hovered.step];
  return (
    <figure class="heat-map" aria-label="Heat map">
      <div class="plot">
        <canvas
          ref={canvas}
          role="img"
          aria-label="Load of the busiest partitions over time. The list below has the numbers."
          style={{ height: `${rowHeight * rows.length}px` }}
          onMouseMove={(event) => setHovered(locate(event))}
          onMouseLeave={() => setHovered(undefined)}
          onClick={(event) => {
            const chosen = rows[locate(event).row];
            if (chosen) choose(nameOf(chosen));
          }}
        />
        <Marks period={period} inset={`0 0 0 ${LABEL_WIDTH}px`} />
      </div>
      <div class="axis" style={{ marginLeft: `${LABEL_WIDTH}px` }}>
        {timeTicks(period, MAX_TIME_INTERVALS).map(({ position, label }) => (
          <time key={position} style={{ left: `${100 * position}%` }}>
            {label}
          </time>
        ))}
      </div>
      <Legend max={max} hasUnknown={loads.some((row) => row.includes(null))} hasIncomplete={axis.incomplete.includes(true, skipped)} />
      <figcaption>
        {partition ? (
          <>
            <strong>{nameOf(partition)}</strong> · {clock(times[hovered.step] ?? 0)} ·{' '}
            {load == null ? 'unknown' : `${axis.incomplete[skipped + hovered.step] ? 'at least ' : ''}${rate(load)}`}
          </>
        ) : (
          'Operations per second. Click a row to find its partition in the list.'
        )}
      </figcaption>
    </figure>
  );
}

function Legend({ max, hasUnknown, hasIncomplete }: { max: number; hasUnknown: boolean; hasIncomplete: boolean }) {
  const powersOfTen = Array.from({ length: Math.max(0, Math.ceil(Math.log10(max / 2))) }, (_, power) => 10 ** power);
  return (
    <ul class="legend">
      {[0, ...powersOfTen, max].map((load) => (
        <li key={load}>
          <i style={{ background: `color-mix(in srgb, var(--chart-heat) ${100 * opacityOf(load, max)}%, transparent)` }} /> {rate(load)}
        </li>
      ))}
      {hasUnknown && (
        <li>
          <i style={{ background: 'var(--chart-grid)' }} /> Unknown: no metrics
        </li>
      )}
      {hasIncomplete && (
        <li>
          <i class="incomplete" /> Incomplete: the metrics of a node are missing, so the load may be higher
        </li>
      )}
    </ul>
  );
}

function draw(canvas: HTMLCanvasElement, rows: Hot[], loads: Values[], max: number, rowHeight: number) {
  const context = canvas.getContext('2d');
  const { clientWidth: width, clientHeight: height } = canvas;
  if (!context || width === 0) return;
  const ratio = window.devicePixelRatio;
  canvas.width = width * ratio;
  canvas.height = height * ratio;
  context.scale(ratio, ratio);
  const colour = (name: string) => getComputedStyle(canvas).getPropertyValue(`--chart-${name}`);
  loads.forEach((row, position) => {
    const stepWidth = (width - LABEL_WIDTH) / row.length;
    for (const [step, load] of row.entries()) {
      context.fillStyle = colour(load === null ? 'grid' : 'heat');
      context.globalAlpha = load === null ? 1 : opacityOf(load, max);
      const [x, end] = [step, step + 1].map((each) => Math.round(LABEL_WIDTH + each * stepWidth)) as [number, number];
      context.fillRect(x, position * rowHeight, end - x, rowHeight > 4 ? rowHeight - 1 : rowHeight);
    }
  });
  context.globalAlpha = 1;
  context.fillStyle = colour('text');
  context.font = '12px system-ui, sans-serif';
  context.textBaseline = 'top';
  let free = 0;
  rows.forEach((row, position) => {
    const y = position * rowHeight;
    const isFirst = row.table !== rows[position - 1]?.table;
    if (y < free || (rowHeight < LINE_HEIGHT && !isFirst)) return;
    context.fillText(rowHeight < LINE_HEIGHT ? row.table : nameOf(row), 0, y + Math.max(0, (rowHeight - LINE_HEIGHT) / 2), LABEL_WIDTH - 8);
    free = y + LINE_HEIGHT;
  });
}
