/** The page's only use of time and timers. */
import { signal } from '@preact/signals';

/** The current time in ms since the epoch, updated every second. */
export const now = signal(Date.now());
setInterval(() => {
  now.value = Date.now();
}, 1_000);

export function delay(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
