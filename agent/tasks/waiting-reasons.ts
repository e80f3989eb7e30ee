/** The reasons in a task's status that say what it waits for, as opposed to why it failed. Pure. */

export const unavailablePrefix = 'engine unavailable: ';
export const networkPrefix = 'waiting for its network: ';

export function isWaiting(message: string): boolean {
  return [unavailablePrefix, networkPrefix].some((prefix) => message.startsWith(prefix));
}
