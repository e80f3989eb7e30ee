/** Finds the nodes that already have data at a host path. `compose up`, `stack deploy` and `service create` all decide with it. Pure. */
import { ShoalError } from '../runtime/errors.ts';
import { nounWithNames } from '../syntax/wording.ts';
import type { HostReport, PathState } from './host-paths.ts';

export interface AskedHost {
  readonly name: string;
  readonly report: Pick<HostReport, 'Paths' | 'Problem'>;
}

interface HolderSearch {
  readonly path: string;
  /** The number of different copies that the tasks can use. */
  readonly maxCopies: number;
  /** Whether the tasks run already, so that a node that can't be asked is no reason to refuse. */
  readonly isDeployed: boolean;
}

export const chooseNode = 'the placement constraint node.hostname==NODE';

/** Throws if the user has to choose a node. The error's message follows the path. */
export function findHolders<Host extends AskedHost>(
  allowed: readonly Host[],
  { path, maxCopies, isDeployed }: HolderSearch,
): Host[] {
  const holders = allowed.filter(({ report }) => hasData(report.Paths[path]));
  if (distinctHolders(holders, path).length > maxCopies)
    throw new ShoalError(
      'failed-precondition',
      `holds data on ${hostNames(holders)}. Choose one node with ${chooseNode}, or add the label shoal.volume.sticky=false if the nodes share the path`,
    );
  const silent = allowed.filter(({ report }) => !report.Paths[path]);
  if (holders.length === 0 && silent.length > 0 && !isDeployed)
    throw new ShoalError(
      'failed-precondition',
      `may hold data on a node: ${describeUnaskedHosts(silent)}. Try again when all nodes can be queried, or choose the node with ${chooseNode}`,
    );
  return holders;
}

/** Returns one node for each copy. Nodes on one machine see the same files. */
export function distinctHolders<Host extends AskedHost>(holders: readonly Host[], path: string): Host[] {
  const states = holders.map(({ report }) => report.Paths[path]);
  return holders.filter((_, at) => !states.slice(0, at).some((earlier) => isSameFile(earlier, states[at])));
}

export function hasData(state: PathState | undefined): boolean {
  return state?.Kind === 'directory' || state?.Kind === 'file';
}

export function isSameFile(a: PathState | undefined, b: PathState | undefined): boolean {
  return a?.Identity !== undefined && a.Identity === b?.Identity;
}

export function hostNames(hosts: readonly AskedHost[]): string {
  const names = hosts.map(({ name }) => name);
  return nounWithNames('node', names);
}

/** Explains why these nodes could not be queried, such as "node h2 is down". */
export function describeUnaskedHosts(hosts: readonly AskedHost[]): string {
  const shown = hosts
    .slice(0, 2)
    .map(({ name, report }) => `node ${name} ${report.Problem ?? 'has not answered'}`);
  if (hosts.length > 2) shown.push(`${hosts.length - 2} more can’t be queried`);
  return shown.join(', and ');
}
