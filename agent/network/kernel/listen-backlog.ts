/**
 * Waits until a task's programs have accepted their pending connections. A connection is pending during its handshake and while it is in a listener's
 * backlog. The kernel resets pending connections when a program stops, so a drained task is stopped only after it has accepted them. In: a process. Out:
 * a promise that resolves when no connection is pending, or on a timeout.
 *
 * New connections may still arrive (delayed packets, nodes with outdated rules). They are dropped silently, because a reset would end the client's
 * attempt. The client then retransmits its packet, which goes to another task.
 */
import { type Clock, poll } from '../../../proto/runtime/runtime.ts';
import { mayHaveClients } from '../../engine/socket-table.ts';
import type { Kernel } from './kernel.ts';

/** How long new connections are dropped silently. Later connections are refused, so that clients don't keep waiting when the service has no other task. */
const silentSeconds = 5;
/** These rules are added in the container's network namespace, and disappear with the container. They don't affect connections from inside the container. */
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
/** Short requests in progress get this long to end, because many programs exit without answering them. The task may have had no drain. */
export const lastRequestsMs = 200;
const checkEveryMs = 50;
const files = ['tcp', 'tcp6', 'udp', 'udp6'] as const;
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
 * Drops new connections to the network namespace of process `pid`, which must be visible to the tools on this host. Resolves when no connection is
 * pending and clients have had `lastRequestsMs`, when the process does not exist, or on a timeout. Never rejects: if the namespace can't be read, the task is stopped without waiting.
 */
export async function waitForEmptyBacklog(kernel: Kernel, clock: Clock, pid: number): Promise<void> {
  const loadRules = `nsenter --net=/proc/${Math.trunc(pid)}/ns/net nft -f -`;
  await kernel.run('sh', ['-c', loadRules], dropRules).catch(() => {});
  const answeredAtMs = clock.monotonicMs() + lastRequestsMs;
  const isQuiet = (texts: ReadonlyMap<string, string>) =>
    pendingConnections(texts.values()) === 0 &&
    (clock.monotonicMs() >= answeredAtMs || !mayHaveClients(texts));
  await poll(
    { clock, everyMs: checkEveryMs, timeoutMs: backlogTimeoutMs },
    () => kernel.processFiles(pid, files).catch(() => undefined),
    (texts) => texts === undefined || isQuiet(texts),
  );
}
