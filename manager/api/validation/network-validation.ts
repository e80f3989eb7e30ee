/** Rules for a network's spec beyond its schema: name, driver, options and addresses. */
import { encryptedOption, type IPAMConfig, type NetworkSpec } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import {
  contains,
  familyOf,
  formatSubnet,
  overlaps,
  parseAddress,
  parseSubnet,
} from '../../../proto/syntax/ip-address.ts';
import { checkName, invalid } from './spec-validation.ts';

const mtuOption = 'com.docker.network.driver.mtu';
const knownDriverOptions = [mtuOption, encryptedOption];
/** The shortest allowed prefix per IP family. A larger subnet would make nodes lose their routes to other hosts. */
const shortestPrefix = { 4: 8, 6: 7 } as const;
export const largestSubnet = shortestPrefix[4];
/** In IPv4, the network, its gateway and its broadcast take three addresses. */
const smallestSubnet = 30;

/** Checks a network's spec. Throws ShoalError, with SwarmKit's message where SwarmKit has one. */
export function checkNetwork(spec: NetworkSpec): void {
  if (spec.Ingress && spec.Attachable) throw invalid('ingress network cannot be attachable');
  checkName(spec.Name);
  const driver = spec.DriverConfiguration;
  if (driver.Name !== 'overlay') {
    throw new ShoalError(
      'not-supported',
      `network ${spec.Name}: networks of the cluster must have the driver overlay, not "${driver.Name}"; use --driver overlay`,
    );
  }
  const option = Object.keys(driver.Options ?? {}).find((name) => !knownDriverOptions.includes(name));
  if (option !== undefined) {
    throw new ShoalError(
      'not-supported',
      `network ${spec.Name}: the driver option "${option}" is not supported by Shoal yet`,
    );
  }
  const mtu = driver.Options?.[mtuOption] ?? '0';
  if (!/^\d{1,5}$/.test(mtu) || (Number(mtu) !== 0 && (Number(mtu) < 68 || Number(mtu) > 65_535))) {
    throw invalid(
      `network ${spec.Name}: the MTU must be a number from 68 to 65535, not ${JSON.stringify(mtu)}`,
    );
  }
  const ipamDriver = spec.IPAMOptions?.Driver?.Name ?? '';
  if (!['', 'default'].includes(ipamDriver)) {
    throw new ShoalError(
      'not-supported',
      `network ${spec.Name}: the address driver "${ipamDriver}" is not supported by Shoal; leave it out`,
    );
  }
  const configs = spec.IPAMOptions?.Configs ?? [];
  for (const config of configs) checkAddresses(config);
  const ipv6Config = configs.find((config) => familyOf(config.Subnet ?? '') === 6);
  if (ipv6Config && !spec.IPv6Enabled) {
    throw invalid(
      `ipam configuration: subnet ${ipv6Config.Subnet} is IPv6, and IPv6 is not enabled: use --ipv6`,
    );
  }
  checkApart(configs);
}

/** Checks an address pool that is split into subnets of /`size`. The pool can't be changed after the cluster is created. */
export function checkPool(pool: string, size: number): void {
  const { family, prefixBits = 0 } = parseSubnet(pool) ?? {};
  const fault = (reason: string) =>
    new ShoalError('invalid-argument', `invalid default address pool "${pool}": ${reason}`);
  if (family !== 4) throw fault('specify a subnet, e.g. 10.20.0.0/16');
  if (prefixBits < largestSubnet) throw fault(`/${largestSubnet} is the largest possible pool`);
  if (prefixBits > size) throw fault(`no subnet of /${size} fits into it (--default-addr-pool-mask-length)`);
}

function checkAddresses(config: IPAMConfig): void {
  const { Subnet = '', IPRange = '', Gateway = '' } = config;
  const subnet = parseSubnet(Subnet);
  if (!subnet) throw invalid(`ipam configuration: invalid subnet ${Subnet}`);
  if (subnet.prefixBits < shortestPrefix[subnet.family]) {
    throw invalid(
      `ipam configuration: subnet ${Subnet} is too large: nodes would no longer reach other hosts with addresses in it; the largest allowed subnet is /${shortestPrefix[subnet.family]}`,
    );
  }
  if (subnet.family === 4 && subnet.prefixBits > smallestSubnet)
    throw invalid(
      `ipam configuration: subnet ${Subnet} has no address for a container: use a larger subnet, such as a /24`,
    );
  const refuse = (what: string, value: string): never => {
    throw invalid(`ipam configuration: subnet ${Subnet} does not contain ${what} ${value}`);
  };
  if (IPRange !== '') {
    const range = parseSubnet(IPRange);
    if (!range) throw invalid(`ipam configuration: invalid range ${IPRange}`);
    if (!contains(subnet, { family: range.family, value: range.base })) refuse('range', IPRange);
  }
  if (Gateway !== '') {
    const gateway = parseAddress(Gateway);
    if (gateway === undefined) throw invalid(`ipam configuration: invalid gateway ${Gateway}`);
    if (!contains(subnet, gateway)) refuse('gateway', Gateway);
  }
}

/** Overlapping subnets of one network would assign the same address twice. */
function checkApart(configs: readonly IPAMConfig[]): void {
  const subnets = configs
    .map((config) => parseSubnet(config.Subnet ?? ''))
    .filter((one) => one !== undefined);
  subnets.forEach((subnet, at) => {
    const other = subnets.slice(at + 1).find((one) => overlaps(subnet, one));
    if (!other) return;
    throw invalid(`ipam configuration: subnets ${formatSubnet(subnet)} and ${formatSubnet(other)} overlap`);
  });
}
