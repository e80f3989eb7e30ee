/**
 * Waits until a task's programs have accepted their pending connections: those that the kernel has
 * established, or is establishing, and that wait in a listener's backlog. When a program stops, it closes its
 * listeners and the kernel resets these connections; so a task that gets no new connections is stopped only
 * after it has accepted them. In: a process. Out: a promise that resolves when no connection is pending, or
 * on a timeout.
 *
 * New connections that still arrive (delayed packets, nodes with outdated rules) are dropped without a reset.
 * A reset would end the client's attempt; without an answer the client sends its packet again, and that one
 * goes to another task.
 */
import type { Clock } from '../../../proto/runtime/runtime.ts';
import type { Kernel } from './kernel.ts';

/** How long new connections are dropped silently. After that they are refused, so that clients with no other task don't wait in vain. */
const silentSeconds = 5;
/**
 * Rules for the network namespace of the task's container, which disappear with the container. Connections from within the
 * container are not affected.
 */
const dropRules = `
table inet shoal {
  set shoal_silent { type inet_proto; timeout ${silentSeconds}s; elements = { tcp } }
  chain shoal_stopping {
    type filter hook input priority -300; policy accept;
    iifname != "lo" tcp flags & (syn | ack) == syn meta l4proto @shoal_silent drop
  }
}`;

/** The longest wait for the backlog to empty. A program that accepts no connections is stopped anyway. */
export const backlogTimeoutMs = 2_000;
const checkEveryMs = 50;
/** The files of /proc/PID/net that are read. */
const files = ['tcp', 'tcp6'] as const;
const listenState = '0A';
const halfOpenState = '03';

/** Counts the pending connections in the given /proc/PID/net files: each listener's backlog, plus incomplete handshakes. */
export function pendingConnections(texts: Iterable<string>): number {
  let pending = 0;
  for (const line of [...texts].flatMap((text) => text.split('\n'))) {
    const [, state, queued = '0'] =
      /^\s*\d+: [0-9A-F]+:[0-9A-F]{4} [0-9A-F]+:[0-9A-F]{4} (\w\w) [0-9A-F]+:([0-9A-F]+) /.exec(line) ?? [];
    if (state === listenState) pending += Number.parseInt(queued, 16);
    if (state === halfOpenState) pending += 1;
  }
  return pending;
}

/**
 * Drops new connections to the network namespace of process `pid` (an id that the kernel's tools on this host
 * can see). Resolves once no connection is pending there, when there is no such process, or on a timeout.
 * Never rejects: a task whose namespace can't be read is stopped without waiting.
 */
export async function waitForEmptyBacklog(kernel: Kernel, clock: Clock, pid: number): Promise<void> {
  const loadRules = `nsenter --net=/proc/${Math.trunc(pid)}/ns/net nft -f -`;
  await kernel.run('sh', ['-c', loadRules], dropRules).catch(() => {});
  const endMs = clock.monotonicMs() + backlogTimeoutMs;
  while (clock.monotonicMs() < endMs) {
    const texts = await kernel.processFiles(pid, files).catch(() => undefined);
    if (texts === undefined || pendingConnections(texts.values()) === 0) return;
    await new Promise<void>((resolve) => clock.after(checkEveryMs, resolve));
  }
}
