/** Formats values as text. Pure. */

import { formatSize } from '../../../../proto/syntax/quantity.ts';
import { plural } from '../../../../proto/syntax/wording.ts';

/** The collator is created on first use, because loading its locale would delay the page's first request. */
let collator: Intl.Collator | undefined;

export function naturalOrder(left: string, right: string): number {
  collator ??= new Intl.Collator('en', { numeric: true });
  return collator.compare(left, right);
}

/** Formats a number that has at most three decimals. */
export function formatCount(count: number): string {
  return String(count).replace(/\B(?=(\d{3})+\b)/g, ',');
}

export function counted(count: number, noun: string): string {
  return `${formatCount(count)} ${plural(count, noun)}`;
}

export function formatBytes(bytes: number): string {
  return formatSize(bytes, 1);
}

export function formatCpus(nanoCpus: number): string {
  return formatCount(Number((nanoCpus / 1e9).toFixed(nanoCpus < 1e8 ? 3 : 2)));
}

/** Formats a time relative to now, such as `5 min ago` or `in 3 h`. */
export function relativeTime(aheadMs: number): string {
  const seconds = Math.abs(aheadMs) / 1000;
  const units = [
    [86_400, 'd'],
    [3_600, 'h'],
    [60, 'min'],
    [1, 's'],
  ] as const;
  const unit = units.find(([size]) => seconds >= 2 * size);
  if (!unit) return 'now';
  const amount = `${Math.floor(seconds / unit[0])} ${unit[1]}`;
  return aheadMs > 0 ? `in ${amount}` : `${amount} ago`;
}

/** Returns a predicate for texts that contain every word of `search`, ignoring case. */
export function matcher(search: string): (text: string) => boolean {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  return (text) => words.every((word) => text.toLowerCase().includes(word));
}

export function labelsText(labels: Readonly<Record<string, string>>): string {
  return Object.entries(labels)
    .map(([key, value]) => (value ? `${key}=${value}` : key))
    .join('\n');
}

/** Returns the items to show and the number of hidden items. A single item is never hidden, because "and 1 more" takes as much space. */
export function cutOff<T>(items: readonly T[], most: number): [readonly T[], number] {
  return items.length > most + 1 ? [items.slice(0, most), items.length - most] : [items, 0];
}

/** Formats a time in the browser's time zone: `14:03:05` for today, or `Dec 24 2026 14:03:05` for another day. */
export function localTime(at: string, nowMs: number): string {
  const time = new Date(at);
  const day = time.toDateString();
  const clock = time.toTimeString().slice(0, 8);
  return day === new Date(nowMs).toDateString() ? clock : `${day.slice(4)} ${clock}`;
}

/** Managers write times in RFC 3339, because they don't know the reader's time zone. */
export function withLocalTimes(text: string, nowMs: number): string {
  return text.replace(/\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z/g, (at) =>
    Number.isNaN(Date.parse(at)) ? at : localTime(at, nowMs),
  );
}
