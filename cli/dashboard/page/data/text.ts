/** Values as text. Pure. */

/** Made on first use: loading its locale would delay the page's first request. */
let collator: Intl.Collator | undefined;

export function naturalOrder(left: string, right: string): number {
  collator ??= new Intl.Collator('en', { numeric: true });
  return collator.compare(left, right);
}

/** For numbers with at most three decimals. */
export function formatCount(count: number): string {
  return String(count).replace(/\B(?=(\d{3})+\b)/g, ',');
}

export function counted(count: number, noun: string): string {
  return `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`;
}

export function formatBytes(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

export function formatCpus(nanoCpus: number): string {
  return formatCount(Number((nanoCpus / 1e9).toFixed(nanoCpus < 1e8 ? 3 : 2)));
}

/** `5 min ago` or `in 3 h`. */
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

/** A line that a shell splits into these words. */
export function shellLine(words: readonly string[]): string {
  return words
    .map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`))
    .join(' ');
}

/** A test for texts that contain each word of `search`, in any case. */
export function matcher(search: string): (text: string) => boolean {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  return (text) => words.every((word) => text.toLowerCase().includes(word));
}

export function labelsText(labels: Readonly<Record<string, string>>): string {
  return Object.entries(labels)
    .map(([key, value]) => (value ? `${key}=${value}` : key))
    .join('\n');
}

/** The items to show, and the number of the others. "and 1 more" would take the place of that item. */
export function cutOff<T>(items: readonly T[], most: number): [readonly T[], number] {
  return items.length > most + 1 ? [items.slice(0, most), items.length - most] : [items, 0];
}

/** In the browser's time zone: `14:03:05`, or `Dec 24 2026 14:03:05` on another day. */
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
