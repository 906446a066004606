// The load of the busiest partitions over time: a row for each partition, in the order of keys, and a column for each
// time step.

import { useEffect, useRef, useState } from 'preact/hooks';

import type { Schemas } from '../api/client';
import { clock, rate } from '../format';

type HotPartitions = Schemas['HotPartitions'];
type Hot = HotPartitions['partitions'][number];

const HEIGHT = 200;
const MAX_ROWS = 100;
const MAX_ROW_HEIGHT = 22;
/** The space for the names of tables and partitions. */
const LABEL_WIDTH = 130;
const LINE_HEIGHT = 13;

export const nameOf = ({ table, id }: { table: string; id: number }) => `${table}/${id}`;

/** The operations per second of a partition in a time step; null if they are unknown. */
export function loadOf({ readsPerSecond, writesPerSecond }: Hot, step: number): number | null {
  const [reads, writes] = [readsPerSecond[step], writesPerSecond[step]];
  return reads == null || writes == null ? null : reads + writes;
}

export function HeatMap({ hot, choose }: { hot: HotPartitions; choose: (partition: string) => void }) {
  const canvas = useRef<HTMLCanvasElement>(null);
  const [hovered, setHovered] = useState<{ row: number; step: number }>();
  // The busiest partitions come first.
  const shown = hot.partitions.slice(0, MAX_ROWS);
  const rows = shown.toSorted((one, other) => one.table.localeCompare(other.table) || one.firstBucket - other.firstBucket);
  const rowHeight = Math.min(MAX_ROW_HEIGHT, Math.max(2, Math.floor(HEIGHT / rows.length)));

  useEffect(() => {
    const element = canvas.current;
    if (!element) return;
    const paint = () => draw(element, rows, hot.axis.times.length, rowHeight);
    const observer = new ResizeObserver(paint);
    observer.observe(element);
    return () => observer.disconnect();
  }, [hot]);

  const locate = (event: MouseEvent) => {
    const { width } = (event.currentTarget as HTMLElement).getBoundingClientRect();
    const step = Math.floor(((event.offsetX - LABEL_WIDTH) / (width - LABEL_WIDTH)) * hot.axis.times.length);
    return { row: Math.floor(event.offsetY / rowHeight), step: Math.max(0, step) };
  };
  const partition = hovered && rows[hovered.row];
  const load = partition && loadOf(partition, hovered.step);
  return (
    <figure class="heat-map">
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
      <figcaption>
        {partition ? (
          <>
            <strong>{nameOf(partition)}</strong> · {clock(hot.axis.times[hovered.step] ?? 0)} · {load == null ? 'unknown' : rate(load)}
          </>
        ) : (
          `From ${clock(hot.axis.times[0] ?? 0)} to ${clock(hot.axis.times.at(-1) ?? 0)}. Darker is busier. Click a row to find its partition in the list.`
        )}
      </figcaption>
    </figure>
  );
}

function draw(canvas: HTMLCanvasElement, rows: Hot[], steps: number, rowHeight: number) {
  const context = canvas.getContext('2d');
  const { clientWidth: width, clientHeight: height } = canvas;
  if (!context || width === 0) return;
  const ratio = window.devicePixelRatio;
  canvas.width = width * ratio;
  canvas.height = height * ratio;
  context.scale(ratio, ratio);
  const colour = (name: string) => getComputedStyle(canvas).getPropertyValue(`--chart-${name}`);
  const stepWidth = (width - LABEL_WIDTH) / steps;
  const max = Math.max(1, ...rows.flatMap((row) => row.readsPerSecond.map((_, step) => loadOf(row, step) ?? 0)));
  rows.forEach((row, position) => {
    for (let step = 0; step < steps; step++) {
      const load = loadOf(row, step);
      context.fillStyle = colour(load === null ? 'grid' : 'heat');
      // A logarithmic scale shows quiet partitions beside very busy ones.
      context.globalAlpha = load === null ? 1 : Math.log1p(load) / Math.log1p(max);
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
