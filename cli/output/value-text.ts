/** Values as docker writes them for people: times, durations, sizes, states and names. Pure. */

export { ago, duration } from '../../proto/syntax/duration.ts';

/** Text cut to `length` characters, the last one an ellipsis. */
export function cut(text: string, length: number): string {
  return text.length > length ? `${text.slice(0, length - 1)}…` : text;
}

/** First letter in capitals. */
export function capital(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Bytes as docker writes them: `512MiB`, `1.5GiB`. */
export function binarySize(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  let value = bytes;
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${Number(value.toPrecision(4))}${units[unit]}`;
}

/** Nanoseconds as Go writes a duration: `1m30s`, `500ms`, `1.5µs`. */
export function durationText(nanoseconds: number): string {
  if (nanoseconds === 0) return '0s';
  if (nanoseconds < 0) return `-${durationText(-nanoseconds)}`;
  if (nanoseconds < 1e3) return `${nanoseconds}ns`;
  if (nanoseconds < 1e6) return `${nanoseconds / 1e3}µs`;
  if (nanoseconds < 1e9) return `${nanoseconds / 1e6}ms`;
  const hours = Math.floor(nanoseconds / 3600e9);
  const minutes = Math.floor((nanoseconds % 3600e9) / 60e9);
  const seconds = (nanoseconds % 60e9) / 1e9;
  return `${hours > 0 ? `${hours}h` : ''}${hours > 0 || minutes > 0 ? `${minutes}m` : ''}${seconds}s`;
}

/** The order of docker's lists: digits before capitals before others, and numbers in names by their value: web2 before web10. */
export function naturalOrder(a: string, b: string): number {
  const split = (text: string): string[] => text.match(/\d+|\D/gu) ?? [];
  const [left, right] = [split(a), split(b)];
  const at = left.findIndex((part, index) => part !== right[index]);
  if (at < 0) return left.length - right.length;
  const [one, other] = [left[at]!, right[at]];
  if (other === undefined) return 1;
  const isNumber = (part: string): boolean => /^\d/.test(part);
  if (isNumber(one) !== isNumber(other)) return isNumber(one) ? -1 : 1;
  if (isNumber(one)) return Number(one) - Number(other) || one.length - other.length;
  return one < other ? -1 : 1;
}

/** An image as docker's lists show it: without the digest if it has a tag, and without what Docker Hub's short names leave out. */
export function shortImageName(image: string): string {
  const [, name, tag] = /^([^@]+):([\w.-]+)(?:@sha256:[0-9a-f]{64})?$/.exec(image) ?? [];
  if (name === undefined) return image;
  return `${name.replace(/^(?:index\.)?docker\.io\//, '').replace(/^library\/(?=[^/]+$)/, '')}:${tag}`;
}
