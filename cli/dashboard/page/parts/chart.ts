/** A chart of one value over time, drawn by uPlot. */
import uPlot from 'uplot';

export type Chart = ReturnType<typeof makeChart>;

const height = 140;
/** These colours are readable on light and dark backgrounds. */
const axis = { stroke: '#78869a', grid: { stroke: '#78869a28', width: 1 }, ticks: { show: false } };
const line = { stroke: '#2f8ae8', fill: '#2f8ae824', width: 2 };
const powersOfTwo = Array.from({ length: 52 }, (_, power) => 2 ** power);

function timeRange(first: number, last: number): [number, number] {
  return [Math.min(first, last - 30), last];
}

export function makeChart(element: HTMLElement, format: (value: number) => string, isBytes: boolean) {
  const clockTime = (seconds: number) => new Date(seconds * 1000).toTimeString().slice(0, 8);
  /** The legend shows the data point under the pointer, or else the latest data point. */
  const legend =
    (text: typeof format): uPlot.Series.Value =>
    (plot, value, series, index) => {
      const shown = index === null ? plot.data[series]?.at(-1) : value;
      return typeof shown === 'number' ? text(shown) : '';
    };
  const plot = new uPlot(
    {
      width: element.clientWidth,
      height,
      cursor: { y: false, drag: { x: false } },
      scales: {
        // Without this, uPlot would stretch the axis around a single point to several days.
        x: { range: ({ data: [times] }) => timeRange(times[0] ?? 0, times[times.length - 1] ?? 0) },
        y: { range: (_, _min, max) => [0, Math.max(1.15 * max, isBytes ? 2 ** 20 : 1e7)] },
      },
      axes: [
        { ...axis, size: 24, space: 90, values: (_, times) => times.map(clockTime) },
        {
          ...axis,
          size: 66,
          values: (_, values) => values.map(format),
          ...(isBytes && { incrs: powersOfTwo }),
        },
      ],
      series: [{ value: legend(clockTime) }, { ...line, label: 'Used', value: legend(format) }],
    },
    [[], []],
    element,
  );
  const observer = new ResizeObserver(() => plot.setSize({ width: element.clientWidth, height }));
  observer.observe(element);
  return {
    /** Draws the values, leaving gaps in the line where nothing was measured. */
    show(times: number[], values: number[], periodMs: number): void {
      const gapSeconds = 3 * Math.max(60, periodMs / 1000);
      const points = times.flatMap((time, at): [number, number | null][] =>
        time - (times[at - 1] ?? time) > gapSeconds
          ? [
              [time - 1, null],
              [time, values[at]!],
            ]
          : [[time, values[at]!]],
      );
      plot.setData([points.map(([time]) => time), points.map(([, value]) => value)]);
    },
    destroy(): void {
      observer.disconnect();
      plot.destroy();
    },
  };
}
