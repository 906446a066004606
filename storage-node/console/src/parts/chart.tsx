// A chart of values over time, with outages, other events and incomplete steps. All charts of a page share their cursor.

import { useEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';

import { bytes, clock } from '../format';

const HEIGHT = 150;
/** The space around the curves in pixels. The labels of the axes are on the left and at the bottom. */
const MARGIN = { top: 8, right: 28, bottom: 24, left: 58 };
const AXIS_FONT = '11px system-ui, sans-serif';
const DAY_SECONDS = 86_400;
/** A new cluster has too few steps for an axis. */
const MIN_PERIOD_MS = 60_000;

/** The possible distances between ticks. */
const TIME_TICKS = [10, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 10_800, 21_600, 43_200];
const DAY_TICKS = [1, 2, 3, 4, 7].map((days) => days * DAY_SECONDS);
const BINARY_TICKS = Array.from({ length: 50 }, (_, power) => 2 ** power);
const DECIMAL_TICKS = Array.from({ length: 16 }, (_, power) => [1, 2, 5].map((digit) => Number(`${digit}e${power - 4}`))).flat();

/** A value for each step; null is a gap. */
export type Values = (number | null)[];

export interface Curve {
  name: string;
  values: Values;
  /** A colour of the style sheet, such as `reads`. */
  colour: string;
}

/** Something that is marked behind the curves. Times are in milliseconds since 1970. */
export interface Mark {
  kind: 'event' | 'outage' | 'incomplete';
  from: number;
  /** Infinity if it continues. */
  to: number;
  text: string;
}

/** What the charts of the same metrics have in common. */
export interface Period {
  /** The end of each step, in milliseconds since 1970. */
  times: number[];
  /** The number of steps at the beginning that are not shown. */
  skipped: number;
  marks: Mark[];
}

type Format = (value: number) => string;

export function Chart({ title, period, curves, format }: { title: string; period: Period; curves: Curve[]; format: Format }) {
  const { times, skipped } = period;
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const [cursor, setCursor] = useState<number | null>(null);
  const steps = [times.map((ms) => ms / 1_000), ...curves.map(({ values }) => values)];
  const data = steps.map((values) => values.slice(skipped)) as uPlot.AlignedData;

  useEffect(() => {
    const element = container.current;
    if (!element) return;
    const chart = new uPlot({ ...optionsOf(element, curves, format), hooks: { setCursor: [({ cursor }) => setCursor(cursor.idx ?? null)] } }, data, element);
    plot.current = chart;
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
    // The chart is created again only for other curves. The effect below updates its data.
  }, [curves.map(({ name, colour }) => `${name} ${colour}`).join()]);
  useEffect(() => plot.current?.setData(data), [times, title]);

  const step = cursor === null ? times.length - 1 : skipped + cursor;
  const [end = 0, before = 0] = [times[step], times[step - 1]];
  const selected = cursor === null ? [] : period.marks.filter(({ from, to }) => from <= end && to > before);
  return (
    <figure class="chart" aria-label={title}>
      <figcaption>
        {title} {cursor !== null && <time dateTime={new Date(end).toISOString()}>{clock(end)}</time>}
      </figcaption>
      <div class="plot" style={{ height: `${HEIGHT}px` }}>
        <Marks period={period} inset={`${MARGIN.top}px ${MARGIN.right}px ${MARGIN.bottom}px ${MARGIN.left}px`} />
        <div ref={container} aria-hidden="true" />
        {selected.length > 0 && <p class="tooltip">{selected.map(({ text }) => text).join('\n')}</p>}
      </div>
      <ul class="legend">
        {curves.map(({ name, colour, values }) => (
          <li key={name}>
            <i style={{ background: `var(--chart-${colour})` }} /> {name} <strong>{values[step] == null ? '–' : format(values[step])}</strong>
          </li>
        ))}
      </ul>
    </figure>
  );
}

/** The first and the last time of the axis. */
function rangeOf({ times, skipped }: Period): [number, number] {
  const last = times.at(-1) ?? 0;
  return [Math.min(times[skipped] ?? last, last - MIN_PERIOD_MS), last];
}

export function visibleMarks(period: Period): Mark[] {
  const [first, last] = rangeOf(period);
  return period.marks.filter(({ from, to }) => from <= last && to >= first);
}

/** The marks are elements, so that the style sheet draws them and screen readers find them. */
export function Marks({ period, inset }: { period: Period; inset: string }) {
  const [first, last] = rangeOf(period);
  const percent = (ms: number) => Math.min(100, Math.max(0, (100 * (ms - first)) / (last - first)));
  return (
    <div class="marks" style={{ inset }}>
      {visibleMarks(period).map(({ kind, from, to, text }) => (
        <span role="img" aria-label={text} class={kind} style={{ left: `${percent(from)}%`, right: `${100 - percent(to)}%` }} />
      ))}
    </div>
  );
}

function optionsOf(element: HTMLElement, curves: Curve[], format: Format): uPlot.Options {
  const colour = (name: string) => getComputedStyle(element).getPropertyValue(`--chart-${name}`).trim();
  const axis = { stroke: colour('text'), font: AXIS_FONT, ticks: { show: false } };
  // Closer ticks would have the same label.
  const valueTicks = (format === bytes ? BINARY_TICKS : DECIMAL_TICKS).filter((tick) => format(tick) !== format(2 * tick));
  return {
    width: element.clientWidth,
    height: HEIGHT,
    padding: [MARGIN.top, MARGIN.right, 0, 0],
    legend: { show: false },
    cursor: { sync: { key: 'time' }, y: false, drag: { x: false, y: false } },
    scales: {
      x: { range: (_, min, max) => [Math.min(min, max - MIN_PERIOD_MS / 1_000), max] },
      y: { range: (_, _min, max) => [0, max > 0 ? Math.max(max * 1.15, valueTicks[0] ?? 0) : 1] },
    },
    axes: [
      {
        ...axis,
        size: MARGIN.bottom,
        space: 64,
        grid: { show: false },
        incrs: (_, _axis, min, max) => (max - min >= DAY_SECONDS ? DAY_TICKS : TIME_TICKS),
        values: (_, ticks, _axis, _space, distance) => ticks.map((tick) => timeLabel(new Date(tick * 1_000), distance)),
      },
      { ...axis, size: MARGIN.left, space: 24, grid: { stroke: colour('grid'), width: 1 }, incrs: valueTicks, values: (_, ticks) => ticks.map(format) },
    ],
    series: [
      {},
      ...curves.map((curve) => ({
        stroke: colour(curve.colour),
        width: 1.75,
        // More areas would hide each other.
        ...(curves.length <= 2 && { fill: `${colour(curve.colour)}14` }),
        points: { show: false, size: 4, fill: colour(curve.colour), filter: isolatedSteps },
      })),
    ],
  };
}

/** The steps between two gaps. They have no line, so they need a point. */
function isolatedSteps({ data }: uPlot, curve: number): number[] {
  const values = Array.from(data[curve] ?? []);
  return values.flatMap((value, step) => (value != null && values[step - 1] == null && values[step + 1] == null ? [step] : []));
}

/** The labels of a time axis that uPlot does not draw. Their positions are between 0 and 1. */
export function timeTicks(period: Period, maxIntervals: number): { position: number; label: string }[] {
  const [first, last] = rangeOf(period);
  const seconds = (last - first) / 1_000;
  const distance = (seconds > DAY_SECONDS ? DAY_TICKS : TIME_TICKS).find((tick) => tick >= Math.max(60, seconds / maxIntervals)) ?? seconds;
  // Ticks are at round local times.
  const offset = new Date(first).getTimezoneOffset() * 60_000;
  const ticks = [];
  for (let ms = offset + Math.ceil((first - offset) / (distance * 1_000)) * distance * 1_000; ms <= last; ms += distance * 1_000) {
    ticks.push({ position: (ms - first) / (last - first), label: timeLabel(new Date(ms), distance) });
  }
  return ticks;
}

/** A label is as precise as the distance between ticks, so that no two are the same. */
function timeLabel(date: Date, distanceSeconds: number): string {
  if (distanceSeconds >= DAY_SECONDS) return date.toLocaleDateString(undefined, { month: 'short', day: 'numeric' });
  return date.toLocaleTimeString(undefined, { hour: '2-digit', minute: '2-digit', ...(distanceSeconds < 60 && { second: '2-digit' }), hourCycle: 'h23' });
}
