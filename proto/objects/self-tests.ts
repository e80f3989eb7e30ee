/** The tests that each node runs on its own work, and the parts that it repairs. */

/**
 * - `disk`: a block can't be written and flushed
 * - `runtime`: the engine answers, but its container runtime doesn't
 * - `start`: the engine can't start any container
 * - `settings`: a kernel setting keeps the host from forwarding the tasks' packets
 * - `command`: a program that configures the kernel hangs
 * - `names`: tasks get no answer from the node's DNS server
 * - `resolver`: the host's own DNS servers have stopped answering
 * - `nat`: the engine's rules for traffic to the outside are missing
 * - `link`: the node keeps losing its session with the managers
 * - `path`, `large-packets`: no packet, or no packet of full size, reaches the tasks of the node that is the subject
 * - `task`: no packet reaches the node's own task that is the subject
 * - `route`: the task that is the subject has stopped answering a route's requests
 */
export const selfTestNames = [
  'disk',
  'runtime',
  'start',
  'settings',
  'command',
  'names',
  'resolver',
  'nat',
  'link',
  'path',
  'large-packets',
  'task',
  'route',
] as const;
export type SelfTestName = (typeof selfTestNames)[number];

/** After one of these has failed, the node's running tasks may still work. */
export const testsOfStarts: readonly SelfTestName[] = ['disk', 'runtime', 'start'];
export const testsOfTraffic: readonly SelfTestName[] = [
  'settings',
  'command',
  'names',
  'resolver',
  'nat',
  'link',
];

export interface FailedTest {
  readonly Test: SelfTestName;
  /** The id of a node or task. Empty if the test concerns the whole node. */
  readonly Subject: string;
  /** What the test has found, such as a directory and the error. */
  readonly Detail: string;
  /** When the node first reported the failure, in RFC 3339. */
  readonly Since: string;
}

export const repairedParts = [
  'rules',
  'interfaces',
  'settings',
  'command',
  'names',
  'haproxy',
  'keepalived',
  'wireguard',
  'shoald',
] as const;
export type RepairedPart = (typeof repairedParts)[number];

export interface Repair {
  readonly Part: RepairedPart;
  /** The names of the settings, or of the command. Empty for other parts. */
  readonly Detail: string;
  /** When the node first reported the repair, in RFC 3339. */
  readonly Since: string;
}

export interface RepairRecorder {
  /** Whether the cluster's setting lets the node restart its hung programs. */
  readonly isAllowed: boolean;
  record(part: RepairedPart, detail?: string): void;
}

/** How long a node reports a repair. That is long enough for a notification. */
export const repairShownMs = 5 * 60_000;

/** Each node finds a broken path at its own time. Only after this time is it known whether the path or the node at its other end is at fault. */
export const pathSettleMs = 8_000;

export function isPathTest(test: SelfTestName): boolean {
  return test === 'path' || test === 'large-packets';
}
