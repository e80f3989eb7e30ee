/** The response of GET /swarm/what-if: what the loss of each node would do to the services. */
import type { NodeId } from '../objects/ids.ts';
import { formatDurationMs } from '../syntax/duration.ts';
import { shortList } from '../syntax/wording.ts';
import type { Remedy } from './problems.ts';

export interface WhatIf {
  /** The names of the services that run now. Those that a loss doesn't list keep running unchanged. */
  readonly Services: readonly string[];
  /** The services that should run, and have no running task even without a loss. */
  readonly AlreadyDown: readonly AffectedService[];
  readonly Losses: readonly NodeLoss[];
}

export interface NodeLoss {
  readonly NodeID: NodeId;
  readonly Node: string;
  readonly IsDown: boolean;
  /** Present if the other managers would have no quorum. */
  readonly NoQuorum?: Obstacle;
  readonly Services: readonly AffectedService[];
}

export interface AffectedService {
  readonly Name: string;
  /** With `runs`, tasks on other nodes continue, and no lost task is replaced. With `down`, no task works, or no client reaches one. */
  readonly Outcome: 'runs' | 'moves' | 'down';
  /** The number of working tasks before and after the loss. */
  readonly Before: number;
  readonly After: number;
  /** The nodes that get new tasks. */
  readonly To: readonly string[];
  /** How long the managers wait before they start the last of those tasks. Noticing the loss and starting a container take additional time. */
  readonly DelayMs: number;
  /** Why the service stays down or lacks replicas. All obstacles must be removed to change that. */
  readonly Obstacles: readonly Obstacle[];
  /** What can't be told beforehand, and what may keep a running service from being useful. */
  readonly Notes: readonly string[];
  /** Set in `AlreadyDown` if a task may still work on a host whose daemon or engine is silent. */
  readonly MayWork?: true;
}

export interface Obstacle {
  readonly Cause:
    | 'quorum'
    | 'isolation'
    | 'copies'
    | 'unfinished-copy'
    | 'directory'
    | 'image'
    | 'disk'
    | 'placement'
    | 'restart-policy'
    | 'partition-policy'
    | 'dependency'
    | 'entry-address'
    | 'routes'
    | 'not-running';
  readonly Reason: string;
  /** The remedies, best first. */
  readonly Advice: readonly Remedy[];
}

export function staysDown({ Outcome }: AffectedService): boolean {
  return Outcome === 'down';
}

/** Returns the services of each outcome that occurs, as text, such as `web to h2 (2 of 3 replicas)`. Services that lose tasks come first. */
export function outcomeTexts({ Services }: WhatIf, loss: NodeLoss) {
  const textsOf = (outcome: AffectedService['Outcome']) =>
    loss.Services.filter(({ Outcome }) => Outcome === outcome).map(serviceText);
  const affected = new Set(loss.Services.map(({ Name }) => Name));
  const unaffected = Services.filter((name) => !affected.has(name));
  const all = [
    { outcome: 'down', heading: 'stay down', texts: textsOf('down') },
    { outcome: 'moves', heading: 'move', texts: textsOf('moves') },
    { outcome: 'runs', heading: 'keep running', texts: [...textsOf('runs'), ...unaffected] },
  ] as const;
  return all.filter(({ texts }) => texts.length > 0);
}

function serviceText({ Name, Outcome, Before, After, To, DelayMs }: AffectedService): string {
  if (Outcome === 'down') return Name;
  const target = To.length > 0 ? ` to ${shortList(To, 3).replaceAll(', ', '+')}` : '';
  const delay = DelayMs > 0 ? ` after ${formatDurationMs(DelayMs)}` : '';
  return `${Name}${target}${delay}${After < Before ? ` (${After} of ${Before} replicas)` : ''}`;
}
