/** Formats times, durations and names as docker does. Pure. */

export { durationText } from '../../proto/objects/duration-text.ts';
export { ago, duration } from '../../proto/syntax/duration.ts';

/** Truncates text to `length` characters, including a final ellipsis. */
export function cut(text: string, length: number): string {
  return text.length > length ? `${text.slice(0, length - 1)}…` : text;
}

/** Shortens an image's name as docker's lists do. It drops the digest if there is a tag, and Docker Hub's default prefixes. */
export function shortImageName(image: string): string {
  const [, name, tag] = /^([^@]+):([\w.-]+)(?:@sha256:[0-9a-f]{64})?$/.exec(image) ?? [];
  if (name === undefined) return image;
  return `${name.replace(/^(?:index\.)?docker\.io\//, '').replace(/^library\/(?=[^/]+$)/, '')}:${tag}`;
}
