/** Reads the id that Linux makes at each boot. */
import { readFile } from 'node:fs/promises';

/** Returns undefined on other systems. */
export async function readBootId(): Promise<string | undefined> {
  return (await readFile('/proc/sys/kernel/random/boot_id', 'utf8').catch(() => '')).trim() || undefined;
}
