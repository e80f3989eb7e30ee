/**
 * Reads the host's own addresses, routes and resolvers. In: the output of `ip` and the resolver's configuration. Out: the entries that the node reports,
 * and the state of the data plane's bridges. The entries exclude the data plane's own interfaces.
 */
import { entryInterfaceLabel } from '../../../proto/networks/entry-address.ts';
import { rangeOf } from '../../../proto/networks/host-overlap.ts';
import {
  engineBridge,
  type HostNetwork,
  hostNetworkKinds,
  maxHostNetworks,
} from '../../../proto/objects/host-networks.ts';
import type { Kernel } from '../kernel/kernel.ts';

/** The alias of a bridge whose addresses were removed because its subnet is refused. */
export const refusedAlias = 'shoal-refused';

export interface BridgeState {
  readonly hasAddress: boolean;
  readonly isRefused: boolean;
  readonly isDown: boolean;
  readonly mac?: string;
}

export interface HostListing {
  /** The host's networks, most important first. */
  readonly networks: readonly HostNetwork[];
  /** The data plane's bridges by name. */
  readonly bridges: ReadonlyMap<string, BridgeState>;
}

const separator = '== next ==';
/** `head` limits the output, because a router may have a million routes. With systemd-resolved, /etc/resolv.conf has only a stub. */
const script = [
  'ip -o address show scope global || exit 1',
  "ip -o route show table all | grep -v -e ' table local ' -e '^fe80:' | head -n 2000",
  'cat /etc/resolv.conf /run/systemd/resolve/resolv.conf 2>/dev/null',
  'ip -o link show type bridge',
].join(`\necho; echo ${separator}\n`);

const ownInterface = /^(?:shoal|vx|shwg|shdrbd)\d+$/;
/** An entry address is not the host's own, because it moves. See keepalived-config.ts. */
const entryAddress = new RegExp(
  ` ${entryInterfaceLabel}\\b|/128 scope global nodad deprecated noprefixroute`,
);
const localScope = /^(?:127\.|169\.254\.|0\.0\.0\.0|::1?$|fe80:)/i;
/** Routes with a shorter prefix count as default routes, because VPN clients replace the default route with two /1 routes. */
const widestRouteBits = 8;

/** Throws 'unavailable' with the error message of `ip`. */
export async function readHost(kernel: Kernel): Promise<HostListing> {
  return parseHost(await kernel.run('sh', ['-s'], `${script}\n`));
}

export function parseHost(output: string): HostListing {
  const [addressLines = [], routes = [], resolvers = [], links = []] = output
    .split(separator)
    .map((part) => part.split('\n'));
  const addresses = addressLines.flatMap(addressOf);
  const all = [
    ...addresses.filter(({ Device = '' }) => !engineBridge.test(Device)),
    ...routes.flatMap(routeOf),
    ...resolvers.flatMap(resolverOf),
  ].filter(
    (entry) => rangeOf(entry) && !ownInterface.test(entry.Device ?? '') && !localScope.test(entry.Address),
  );
  const distinct = [...new Map(all.map((entry) => [`${entry.Kind} ${entry.Address}`, entry])).values()];
  const bridges = links.flatMap((line) => {
    const name = /^\d+: (shoal\d+):/.exec(line)?.[1];
    const hasAddress = addresses.some(({ Device }) => Device === name);
    const mac = / link\/ether (\S+)/.exec(line)?.[1];
    const state = {
      ...(mac && { mac }),
      hasAddress,
      isRefused: line.includes(`alias ${refusedAlias}`),
      isDown: !/[<,]UP[,>]/.test(line),
    };
    return name ? [[name, state] as const] : [];
  });
  return { networks: mostImportant(distinct), bridges: new Map(bridges) };
}

/** Each kind of entry gets a share of the limit, so that hundreds of addresses don't push the gateway out of the list. */
function mostImportant(entries: readonly HostNetwork[]): HostNetwork[] {
  const byKind = hostNetworkKinds.map((kind) =>
    entries
      .filter(({ Kind }) => Kind === kind)
      .sort((a, b) => rangeOf(a)!.prefixBits - rangeOf(b)!.prefixBits),
  );
  const inTurns = byKind.flatMap((list) => list.map((entry, turn) => ({ entry, turn })));
  const kept = new Set(inTurns.toSorted((a, b) => a.turn - b.turn).slice(0, maxHostNetworks));
  return inTurns.filter((one) => kept.has(one)).map(({ entry }) => entry);
}

function addressOf(line: string): HostNetwork[] {
  const [, Device, Address] = /^\d+: (\S+)\s+inet6? (\S+)/.exec(line) ?? [];
  return Device && Address && !entryAddress.test(line) ? [{ Kind: 'address', Address, Device }] : [];
}

function routeOf(line: string): HostNetwork[] {
  const [destination = ''] = line.split(' ');
  const Device = / dev (\S+)/.exec(line)?.[1];
  const range = rangeOf({ Address: destination });
  // Skip lines that start with a route type such as `blackhole`, because those routes lead nowhere.
  if (Device === undefined || (range === undefined && destination !== 'default')) return [];
  const isDefault = range === undefined || range.prefixBits < widestRouteBits;
  const hops = [...line.matchAll(/ via (?:inet6? )?(\S+)/g)].map(
    ([, Address = '']): HostNetwork => ({ Kind: isDefault ? 'gateway' : 'router', Address, Device }),
  );
  const isOfAddress = / proto kernel .*src /.test(line) && !engineBridge.test(Device);
  return isDefault || isOfAddress ? hops : [...hops, { Kind: 'route', Address: destination, Device }];
}

function resolverOf(line: string): HostNetwork[] {
  const Address = /^\s*nameserver\s+([0-9a-f.:]+)/i.exec(line)?.[1];
  return Address ? [{ Kind: 'resolver', Address }] : [];
}
