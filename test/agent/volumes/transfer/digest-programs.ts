/** Observes the digest programs that this process has started. */
import { readFileSync } from 'node:fs';

function read(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    // The process has just exited.
    return '';
  }
}

export function digestPrograms(): number[] {
  return read(`/proc/self/task/${process.pid}/children`)
    .split(' ')
    .filter((pid) => pid && read(`/proc/${pid}/cmdline`).includes('digest-program'))
    .map(Number);
}

/** The kernel's count of the bytes that each program has read. */
export function bytesHashed(): number[] {
  return digestPrograms().map((pid) => Number(/rchar: (\d+)/.exec(read(`/proc/${pid}/io`))?.[1]));
}
