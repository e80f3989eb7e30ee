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
    const number = numberOf(match[3]!);
    if (number === undefined || !hasLabels(match[2] ?? '', labels)) continue;
    value = (value ?? 0) + number;
  }
  return value === undefined ? undefined : { value, isCounter: type === 'counter' };
}

/** Parses a sample value. Returns undefined for NaN and infinite values, which can't be used. */
function numberOf(text: string): number | undefined {
  const number = Number(text);
  return Number.isFinite(number) ? number : undefined;
}

function hasLabels(text: string, wanted: Readonly<Record<string, string>>): boolean {
  const found = new Map<string, string>();
  for (const [, key, value] of text.matchAll(label)) {
    found.set(
      key!,
      value!.replace(/\\(.)/g, (_, one: string) => (one === 'n' ? '\n' : one)),
    );
  }
  return Object.entries(wanted).every(([key, value]) => found.get(key) === value);
}
