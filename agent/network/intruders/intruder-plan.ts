/** Decides which containers are intruders, and how long they are reported. Pure. */
import { contains, parseAddress, parseSubnet } from '../../../proto/syntax/ip-address.ts';
import { plural, shortList } from '../../../proto/syntax/wording.ts';
import type { ConnectedContainer, NetworkConnection } from '../../engine/engine.ts';
import type { DesiredNetwork } from '../desired-state.ts';

/** Managers keep 500 characters of a problem, and the remedy must fit too. */
const namesShown = 2;

export interface Intruder extends NetworkConnection {
  readonly containerId: string;
  readonly name: string;
  readonly networkName: string;
  readonly isDisconnected: boolean;
}

/** `assigned` has the addresses of this node's standalone containers. It is undefined until a manager has sent them. */
export function findIntruders(
  containers: readonly ConnectedContainer[],
  networks: readonly DesiredNetwork[],
  assigned: ReadonlySet<string> | undefined,
): Intruder[] {
  return containers.flatMap(({ id, name, isTask, connections }) =>
    connections.flatMap((connection) => {
      const network = networks.find((one) => one.id === connection.networkId);
      if (network === undefined) return [];
      const intruder = {
        ...connection,
        containerId: id,
        name,
        networkName: network.name,
        isDisconnected: false,
      };
      // Shoal always tells the engine the address, so this case needs no manager.
      if (connection.isChosenByEngine) return [intruder];
      if (isTask || assigned === undefined) return [];
      if (connection.addresses.some((address) => assigned.has(address))) return [];
      return connection.addresses.some((address) => isAssignable(address, network)) ? [intruder] : [];
    }),
  );
}

/** Users may keep the addresses outside of `--ip-range` for their own containers. */
function isAssignable(text: string, { assignableRanges }: DesiredNetwork): boolean {
  const address = parseAddress(text);
  const ranges = assignableRanges.flatMap((range) => parseSubnet(range) ?? []);
  return address !== undefined && ranges.some((range) => contains(range, address));
}

/** Returns the intruders that were neither removed nor connected again. A stopped container stays, because it may have failed without its network. */
export function stillDisconnected(
  recorded: readonly Intruder[],
  containers: readonly ConnectedContainer[],
): Intruder[] {
  return recorded.filter(({ containerId, networkId, isDisconnected }) => {
    const container = containers.find(({ id }) => id === containerId);
    return isDisconnected && container?.connections.every((one) => one.networkId !== networkId);
  });
}

/** The message contains the remedy, because managers store only a node's text. Intruders that are still connected are more urgent than the others. */
export function intruderMessage(recorded: readonly Intruder[]): string | undefined {
  const connected = recorded.filter(({ isDisconnected }) => !isDisconnected);
  const intruders = (connected.length > 0 ? connected : recorded).toSorted((a, b) =>
    a.name < b.name ? -1 : 1,
  );
  const [first] = intruders;
  if (first === undefined) return undefined;
  const names = intruders.map(
    ({ name, addresses, networkName }) => `${name} (${addresses[0]} on ${networkName})`,
  );
  const subject = `${plural(names.length, 'container')} ${shortList(names, namesShown)}`;
  const cause = `whose ${plural(names.length, 'address', 'addresses')} the managers did not assign`;
  const remove = `"docker rm -f ${first.name}"`;
  if (connected.length > 0)
    return `this node can't disconnect ${subject}, ${cause}, so a task may lose its traffic: on the node, run ${remove}`;
  const connect = `"docker -H unix:///run/shoal/shoal.sock network connect ${first.networkName} ${first.name}"`;
  return `this node disconnected ${subject}, ${cause}: on the node, run ${connect} if the network is attachable, or ${remove}. Only containers that are created through shoald's socket resolve the names of services`;
}
