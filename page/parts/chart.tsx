/**
 * A line chart over time, used by the overview. The legend shows the values under the pointer, or else the newest
 * values.
 */
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import { NONE } from '../format.js';
import { useShared } from '../shared.js';
import { theme } from '../theme.js';
import { Card } from './layout.js';

interface ChartProps {
  title: string;
  /** The time of each point, in milliseconds since the epoch. */
  times: number[];
  lines: readonly { label: string; tone: string; values: (number | undefined)[] }[];
  format: (value: number) => string;
  /** The allowed distances between the ticks of the value axis. */
  steps?: number[];
}

const HEIGHT = 156;
const clockTime = (ms: number, withSeconds: boolean): string =>
  new Date(ms).toTimeString().slice(0, withSeconds ? 8 : 5);

export function Chart(props: ChartProps) {
  const { title, times, lines, format } = props;
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const [pointed, setPointed] = useState<number>();
  const colours = useShared(theme);

  useLayoutEffect(() => {
    const element = box.current;
    if (!element) return;
    const made = new uPlot(optionsOf(props, element, setPointed), [[]], element);
    const observer = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    plot.current = made;
    return () => {
      observer.disconnect();
      made.destroy();
    };
  }, [colours]);
  useLayoutEffect(() => {
    plot.current?.setData([times, ...lines.map(({ values }) => values.map((value) => value ?? null))]);
  }, [times, lines, colours]);

  const legend = lines.map(({ label, tone, values }) => {
    const value = values.at(pointed ?? -1);
    return (
      <span class={`legend ${tone}`}>
        {label} <b>{value === undefined ? NONE : format(value)}</b>
      </span>
    );
  });
  const peaks = lines.map(
    ({ label, values }) => `${label}: at most ${format(Math.max(0, ...values.map((one) => one ?? 0)))}`,
  );
  return (
    <Card title={title} aside={legend}>
      <div
        class="chart"
        ref={box}
        role="img"
        aria-label={peaks.join(', ')}
        data-time={pointed === undefined ? '' : clockTime(times[pointed] ?? 0, true)}
      />
    </Card>
  );
}

function optionsOf(
  { lines, format, steps }: ChartProps,
  element: HTMLElement,
  onPoint: (index?: number) => void,
): uPlot.Options {
  const style = getComputedStyle(element);
  const colour = (name: string): string => style.getPropertyValue(`--${name}`).trim();
  const axis = { stroke: colour('muted'), font: `11px ${style.fontFamily}`, ticks: { show: false } };
  return {
    width: element.clientWidth,
    height: HEIGHT,
    ms: 1,
    padding: [10, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false }, sync: { key: 'time' }, points: { size: 7 } },
    hooks: { setCursor: [({ cursor }) => onPoint(cursor.idx ?? undefined)] },
    scales: { y: { range: (_, __, max) => [0, Math.max(max * 1.15, 4)] } },
    axes: [
      {
        ...axis,
        size: 26,
        space: 70,
        grid: { show: false },
        values: (_, ticks) =>
          ticks.map((ms) =>
            clockTime(
              ms,
              ticks.some((tick) => tick % 60_000),
            ),
          ),
      },
      {
        ...axis,
        size: 56,
        space: 28,
        ...(steps && { incrs: steps }),
        grid: { stroke: colour('line'), width: 1 },
        values: (_, ticks) => ticks.map(format),
      },
    ],
    series: [
      {},
      ...lines.map(({ tone }): uPlot.Series => ({
        stroke: colour(`${tone}-mark`),
        fill: `${colour(`${tone}-mark`)}18`,
        width: 1.5,
        points: {
          show: false,
          size: 4,
          fill: colour(`${tone}-mark`),
          filter: ({ data }, line) => lonePoints([...(data[line] ?? [])]),
        },
      })),
    ],
  };
}

/**
 * Returns the indexes of the values that have no neighbour. They are drawn as dots, because a line needs two points.
 */
function lonePoints(values: readonly unknown[]): number[] {
  const has = (index: number): boolean => typeof values[index] === 'number';
  return [...values.keys()].filter((index) => has(index) && !has(index - 1) && !has(index + 1));
}
