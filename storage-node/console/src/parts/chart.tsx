// A chart of values over time, with marks for events. All charts of a page share their cursor.

import { useEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';

import { bytes, clock } from '../format';

const HEIGHT = 170;
const DAY_MS = 86_400_000;
/** The distance in pixels at which the cursor selects a mark. */
const MARK_DISTANCE = 6;

const POWERS_OF_TWO = Array.from({ length: 50 }, (_, power) => 2 ** power);

/** Values over time; null is a gap. */
export interface Curve {
  name: string;
  values: (number | null)[];
  /** A colour of the style sheet, such as `reads`. */
  colour: string;
}

/** Something that happened at this time, in milliseconds since 1970. */
export interface Mark {
  at: number;
  text: string;
}

interface ChartProps {
  title: string;
  /** In milliseconds since 1970. */
  times: number[];
  /** The number of steps at the beginning that are not shown. */
  skipped: number;
  curves: Curve[];
  marks: Mark[];
  format: (value: number) => string;
}

export function Chart({ title, times, skipped, curves, marks, format }: ChartProps) {
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const latestMarks = useRef(marks);
  latestMarks.current = marks;
  const [selected, setSelected] = useState('');
  const steps = [times.map((ms) => ms / 1_000), ...curves.map(({ values }) => values)];
  const data = steps.map((values) => values.slice(skipped)) as uPlot.AlignedData;
  const names = curves.map(({ name }) => name).join();

  useEffect(() => {
    const element = container.current;
    if (!element) return;
    const colour = (name: string) => getComputedStyle(element).getPropertyValue(`--chart-${name}`);
    const axis = { stroke: colour('text'), grid: { stroke: colour('grid') }, ticks: { show: false } };
    const label = (format: (value: number) => string) => (_: uPlot, value: number | null) => (value === null ? '–' : format(value));
    const drawMarks = ({ ctx, bbox, valToPos }: uPlot) => {
      ctx.save();
      ctx.strokeStyle = colour('mark');
      ctx.setLineDash([4, 4]);
      for (const { at } of latestMarks.current) {
        const x = valToPos(at / 1_000, 'x', true);
        if (x < bbox.left || x > bbox.left + bbox.width) continue;
        ctx.beginPath();
        ctx.moveTo(x, bbox.top);
        ctx.lineTo(x, bbox.top + bbox.height);
        ctx.stroke();
      }
      ctx.restore();
    };
    const selectMarks = ({ cursor, valToPos }: uPlot) => {
      const near = latestMarks.current.filter(({ at }) => Math.abs(valToPos(at / 1_000, 'x') - (cursor.left ?? -99)) < MARK_DISTANCE);
      setSelected(near.map(({ at, text }) => `${clock(at)} ${text}`).join(' · '));
    };
    const chart = new uPlot(
      {
        width: element.clientWidth,
        height: HEIGHT,
        cursor: { sync: { key: 'time' }, drag: { x: false, y: false } },
        axes: [
          { ...axis, space: 70, size: 30, values: (_, ticks) => ticks.map((tick) => tickLabel(tick * 1_000, ticks)) },
          { ...axis, size: 64, values: (_, ticks) => ticks.map(format), ...(format === bytes && { incrs: POWERS_OF_TWO }) },
        ],
        scales: { y: { range: (_, _min, max) => [0, max > 0 ? max * 1.1 : 1] } },
        series: [
          { label: 'Time', value: label((seconds) => clock(seconds * 1_000)) },
          ...curves.map((curve) => ({ label: curve.name, stroke: colour(curve.colour), width: 1.5, value: label(format) })),
        ],
        hooks: { draw: [drawMarks], setCursor: [selectMarks] },
      },
      data,
      element,
    );
    plot.current = chart;
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
    // The chart is created again only for other curves. The effect below updates its data.
  }, [names]);
  useEffect(() => plot.current?.setData(data), [times, marks, ...curves.map(({ values }) => values)]);
  return (
    <figure>
      <figcaption>{title}</figcaption>
      <div ref={container} aria-hidden="true" />
      {selected && <p class="mark">{selected}</p>}
    </figure>
  );
}

/** The time of a tick, or its day if the chart covers several. */
function tickLabel(ms: number, ticks: number[]): string {
  const date = new Date(ms);
  const covered = ((ticks.at(-1) ?? 0) - (ticks[0] ?? 0)) * 1_000;
  if (covered > 2 * DAY_MS) return date.toLocaleDateString(undefined, { month: 'short', day: 'numeric' });
  return date.toLocaleTimeString(undefined, { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' });
}
