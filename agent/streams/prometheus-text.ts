/** Reads one metric from Prometheus's text format (0.0.4). Pure. */
import type { MetricSelector } from '../../proto/syntax/metric-selector.ts';

export interface MetricReading {
  /** The sum of all matching series. */
  readonly value: number;
  /** Whether the value only increases, starting at 0 when the program starts. */
  readonly isCounter: boolean;
}

const sample = /^([a-zA-Z_:][a-zA-Z0-9_:]*)(?:\{(.*)\})?\s+(\S+)(?:\s+-?\d+)?\s*$/;
const label = /\s*([a-zA-Z_][a-zA-Z0-9_]*)\s*=\s*"((?:[^"\\]|\\.)*)"\s*,?/gy;

/** Returns the metric's value, or undefined when no series matches. */
export function readMetric(text: string, { name, labels }: MetricSelector): MetricReading | undefined {
  let type = '';
  let value: number | undefined;
  for (const line of text.split('\n')) {
    const [hash, word, of, kind] = line.split(/\s+/, 4);
    if (hash === '#' && word === 'TYPE' && of === name) type = kind ?? '';
    if (!line.startsWith(name)) continue;
    const match = sample.exec(line);
    if (match?.[1] !== name) continue;
    const number = Number(match[3]);
    // NaN and infinite values can't be used.
    if (!Number.isFinite(number) || !hasLabels(match[2] ?? '', labels)) continue;
    value = (value ?? 0) + number;
  }
  return value === undefined ? undefined : { value, isCounter: type === 'counter' };
}

function hasLabels(text: string, wanted: Readonly<Record<string, string>>): boolean {
  const found = new Map<string, string>();
  for (const [, key, value] of text.matchAll(label)) {
    const unescaped = value!.replace(/\\(.)/g, (_, one: string) => (one === 'n' ? '\n' : one));
    found.set(key!, unescaped);
  }
  return Object.entries(wanted).every(([key, value]) => found.get(key) === value);
}
