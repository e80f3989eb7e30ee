/**
 * Plans a larger ingress network. Pure. An engine can't change the subnet of a network that containers use, so the ingress network gets a successor.
 * In: the store, and the successor's ID and spec. Out: the retired network, and the successor that takes its name. Both belong in one log entry.
 */
import { dataPlaneOf } from '../../proto/networks/data-plane.ts';
import type { NetworkId } from '../../proto/objects/ids.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { Network, NetworkSpec } from '../../proto/objects/objects.ts';
import { isAgentUpgraded } from '../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { subnetsOf } from '../../proto/syntax/ip-address.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { newMeta } from '../model/change.ts';
import { areManagersUpgraded } from '../model/feature-version.ts';
import { addressUse } from '../model/networks/address-supply.ts';
import { describeHostOverlap, describeSubnetConflict } from '../model/networks/conflicts.ts';
import type { View } from '../model/view.ts';
import { AllocationBatch } from './allocation-batch.ts';
import { ingressSubnetSize, isAllocated } from './ipam.ts';

/** Each growth adds a bridge to every node for a while, so a step quadruples the network if the pool has room. */
const growthBits = 2;
const shortIdLength = 12;

/** Throws a ShoalError unless every node can use the successor at once, because all new tasks with ports or routes will need it. */
export function planGrowth(
  view: View,
  present: Network,
  id: NetworkId,
  Spec: NetworkSpec,
  now: number,
): { retired: Network; successor: Network } {
  const refusal = (reason: string) =>
    new ShoalError('failed-precondition', `network ${present.Spec.Name} can't grow: ${reason}`);
  const obstacle =
    whyNotGrowable(view, present) ?? describeSubnetConflict(view, Spec) ?? hostObstacle(view, Spec);
  if (obstacle !== undefined) throw refusal(obstacle);
  const draft = { ...newMeta(id), Spec, IPAMOptions: { Driver: present.IPAMOptions.Driver, Configs: [] } };
  const successor = new AllocationBatch(view, [], now).allocateSuccessor(draft, largerSizes(present));
  if (!isAllocated(successor)) {
    throw refusal("the cluster's address pool has no larger subnet left. Choose a free one with --subnet");
  }
  const has = addressUse(view, present).capacity;
  const gets = addressUse(view, successor).capacity;
  if (gets < has) {
    throw refusal(
      `the new subnet has ${gets} addresses, and the present one has ${has}. Choose a larger one`,
    );
  }
  const Name = `ingress-retired-${present.ID.slice(0, shortIdLength)}`;
  return { retired: { ...present, Spec: { ...present.Spec, Name }, IsRetired: true }, successor };
}

function whyNotGrowable(view: View, { Spec, IsRetired }: Network): string | undefined {
  if (!Spec.Ingress) {
    return 'only the ingress network can. Create a network with a larger subnet, and move the services to it';
  }
  if (IsRetired) return 'it has a successor already, and is removed with its last task';
  const nodes = view.list('node');
  const stock = nodes.filter((node) => dataPlaneOf(node).kind === 'docker').map(nodeName);
  if (stock.length > 0) {
    return `stock Docker Engines know only one ingress network. Install shoald on ${shortList(stock)}, or remove such nodes`;
  }
  const older = nodes.filter((node) => !isAgentUpgraded(node)).map(nodeName);
  if (older.length === 0 && areManagersUpgraded(view)) return undefined;
  return `all nodes must run Shoal ${packageVersion()}. Upgrade ${older.length > 0 ? shortList(older) : 'the managers'} (docs/upgrade.md)`;
}

function hostObstacle(view: View, spec: NetworkSpec): string | undefined {
  const overlap = describeHostOverlap(view, spec);
  return overlap && `${overlap}. Choose another subnet`;
}

/** Returns the prefix lengths to try, from the preferred one to that of twice the present size. */
function largerSizes({ IPAMOptions }: Network): number[] {
  const present = subnetsOf(IPAMOptions.Configs).find(({ family }) => family === 4)?.prefixBits ?? 32;
  const preferred = Math.min(ingressSubnetSize, present - growthBits);
  return Array.from({ length: present - preferred }, (_, step) => preferred + step);
}
