/** Says why an order failed and what to do. In: the authority's problem, DNS answers and nodes. Out: sentences for users. */
import { isPublicAddress, ownAddresses } from '../../proto/networks/nat.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { hostOf, isIpv6 } from '../../proto/syntax/ip-address.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shellLine } from '../../proto/syntax/shell-line.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import type { HookFailure, Method, OrderFailure } from '../model/kinds/certificates.ts';
import type { Problem } from './authority.ts';

export interface Fault {
  readonly kind: NonNullable<OrderFailure['Kind']>;
  readonly Message: string;
  readonly Remedy: string;
  readonly retryAfterMs?: number | undefined;
  /** Whether orders for all other host names would fail in the same way. */
  readonly isGeneral?: boolean;
  /** Whether the next attempt needs a new order. */
  readonly endsOrder?: boolean | undefined;
  /** Whether the other method of validation may succeed. */
  readonly isOfMethod?: boolean;
  readonly HookOutput?: string;
}

/** The results of the checks that the leader runs after the authority has refused a host name. */
export interface Findings {
  readonly addresses: readonly string[];
  readonly allowedIssuers: readonly string[];
  /** The nodes that should serve routes. */
  readonly servers: readonly ClusterNode[];
  readonly entryAddresses?: readonly string[];
  readonly method?: Method;
}

const longestDetail = 240;
const ownCertificate = `bring your own certificate with "${shoal} service update --route-certificate SECRET"`;

/** Reduces text to one short line without control characters, because it is sent to terminals and webhooks. */
export function printable(text: string): string {
  const line = text.replace(/[\p{C}\s]+/gu, ' ').trim();
  return line.length > longestDetail ? `${line.slice(0, longestDetail - 3)}...` : line;
}

export const privateName: Fault = {
  kind: 'name',
  Message: "it is a private name, for which Let's Encrypt issues no certificate",
  Remedy: ownCertificate,
};

export const unknownName: Fault = {
  kind: 'name',
  Message: 'the name has no address in DNS',
  Remedy:
    'add an A record with the public address of a node; the order starts when the leader can resolve the name. Without a public address, use DNS-01 (docs/routes.md#dns-01)',
};

export const noServingNode: Fault = {
  kind: 'nodes',
  Message: "no node serves routes, so none can answer the certificate authority's challenge",
  Remedy: `run "${shoal} doctor" to see why; the order continues when a node serves routes`,
  isGeneral: true,
};

const ofHook = { kind: 'hook', endsOrder: true, isOfMethod: true } as const;

/** `action` says what the hook was asked for. */
export function hookFault(action: string, { Message, Output }: HookFailure): Fault {
  return {
    ...ofHook,
    Message: `the DNS hook can't ${action}: ${Message}`,
    Remedy: `admins see its output, and can correct it with "${shoal} secret update" or "${shoal} swarm update" (docs/routes.md#dns-01); the order is then retried at once`,
    HookOutput: Output,
  };
}

/** `lagging` is empty when no name server has answered. */
export function missingValue(name: string, lagging: readonly string[]): Fault {
  const servers = printable(shortList([...new Set(lagging)]));
  return {
    ...ofHook,
    Message: `the DNS hook has added the TXT record ${name}, but ${servers ? `it has not appeared on ${servers}` : 'no name server of its zone answers'}`,
    Remedy:
      'check that the hook changes the public zone; set --acme-dns-alias if the record is a CNAME, --acme-dns-resolver if a local resolver hides the zone, or --acme-dns-wait for a slow provider',
  };
}

/** Returns one fault for an attempt in which both methods have failed. The DNS hook's fault leads, so that its output is always shown. */
export function faultOfBoth(first: Fault, second: Fault, firstMethod: Method): Fault {
  if (second.kind === 'authority') return second;
  const [dns, http] = firstMethod === 'dns-01' ? [first, second] : [second, first];
  if (http.kind !== 'refused') return dns;
  return {
    ...dns,
    kind: 'refused',
    Message: `${dns.Message}; HTTP-01 failed too: ${http.Message}`,
    Remedy: `for DNS-01: ${dns.Remedy}; for HTTP-01: ${http.Remedy}`,
    retryAfterMs: second.retryAfterMs,
    endsOrder: second.endsOrder,
  };
}

/** Describes a problem that is not specific to a host name, such as a problem with the ACME directory or the account. */
export function authorityFault({ type, detail, retryAfterMs }: Problem, directory: string): Fault {
  const authority = `the certificate authority ${new URL(directory).host}`;
  const badEmail = [
    'rejects the email address',
    `set another address with "${shoal} swarm update --acme-email ADDRESS"`,
  ];
  const texts: Record<string, string[]> = {
    unreachable: [
      "can't be reached",
      'check the URL (--acme-directory) and that the managers can connect to it; behind a proxy, set HTTPS_PROXY for shoald',
    ],
    untrusted: [
      "can't be verified",
      `specify its root certificate with "${shoal} swarm update --acme-ca FILE"`,
    ],
    invalidContact: badEmail,
    invalidEmail: badEmail,
    unsupportedContact: badEmail,
    externalAccountRequired: [
      'needs an external account, which Shoal does not support',
      `choose another certificate authority with "${shoal} swarm update --acme-directory URL --acme-agree"`,
    ],
    // A new account would only evade the authority's decision, so none is registered.
    accountRevoked: [
      "has revoked the cluster's account",
      `ask its operator why, or choose another certificate authority with "${shoal} swarm update --acme-directory URL --acme-agree"`,
    ],
    late: [
      'is slow',
      `wait: the order is given up after an hour; "${shoal} route retry" replaces it at once`,
    ],
    rateLimited: ['is rate-limiting this cluster', 'wait: the order is retried when the limit allows it'],
  };
  const [what, Remedy] = Object.hasOwn(texts, type)
    ? texts[type]!
    : ['failed', "check the authority's status; the order is retried automatically"];
  const Message = `${authority} ${what}: ${printable(detail)}`;
  return { kind: 'authority', Message, Remedy: Remedy!, retryAfterMs };
}

/** Whether the problem is temporary and not a refusal of the name, so that the order can continue. */
export function isTemporary({ type, status = 0 }: Problem): boolean {
  return status >= 500 || ['unreachable', 'untrusted', 'badNonce'].includes(type);
}

/** Describes the fault when the authority has refused the name or its validation has failed. */
export function refusal({ type, detail, retryAfterMs }: Problem, host: string, findings: Findings): Fault {
  const retry = `then run "${shoal} route retry ${shellLine([host])}"`;
  const isOfMethod = ['connection', 'unauthorized', 'incorrectResponse', 'tls', 'dns'].includes(type);
  const fault = (what: string, Remedy: string, finding?: string): Fault => ({
    kind: 'refused',
    Message: `the certificate authority ${what}${finding ? `; ${finding}` : ''} (${printable(detail)})`,
    Remedy,
    retryAfterMs,
    isOfMethod,
  });
  if (isOfMethod && findings.method === 'dns-01')
    return fault(
      `can't find the TXT record of ${host}`,
      `check that the DNS hook changes the public zone, or set a longer --acme-dns-wait, ${retry}`,
    );
  const wrong = wrongAddress(findings, type);
  switch (type) {
    case 'connection':
      return fault(
        `can't connect to ${host} on port 80`,
        `${wrong?.remedy ?? 'open port 80 of the nodes to the internet, or use DNS-01 (docs/routes.md#dns-01)'}, ${retry}`,
        wrong?.finding,
      );
    case 'unauthorized':
    case 'incorrectResponse':
    case 'tls':
      return fault(
        `got a wrong answer from ${host} on port 80`,
        `${wrong?.remedy ?? 'make any proxy in front of the nodes forward /.well-known/acme-challenge/'}, ${retry}`,
        wrong?.finding,
      );
    case 'dns':
      return fault(`can't resolve ${host}`, `check the name's records in public DNS, and DNSSEC, ${retry}`);
    case 'caa': {
      const allowed = printable(findings.allowedIssuers.join(', '));
      const finding = allowed && `they allow only "${allowed}"`;
      return fault(
        `is not allowed by the CAA records of ${host}`,
        `add a CAA record that allows this authority, ${retry}`,
        finding,
      );
    }
    case 'rateLimited':
      return fault(...rateLimit(detail, host, retry));
    case 'rejectedIdentifier':
    case 'unsupportedIdentifier':
      return fault(`issues no certificate for ${host}`, `use another host name, or ${ownCertificate}`);
    default:
      return fault(
        `did not complete the order for ${host}`,
        `remove the cause if it is on your side, ${retry}`,
      );
  }
}

/** Let's Encrypt has one error type for all its limits, so only the description tells them apart. */
function rateLimit(detail: string, host: string, retry: string): [what: string, remedy: string] {
  const link = /https:\/\/[\w.:/-]{1,200}\/unpause\?jwt=[\w.-]{1,2000}/.exec(detail)?.[0];
  if (link)
    return [`has paused orders for ${host} after many failures`, `open ${link} to resume them, ${retry}`];
  if (!/already issued for "/.test(detail))
    return [`has reached a rate limit for ${host}`, `wait for the next attempt, or ${ownCertificate}`];
  return [
    `has reached its limit of new certificates for the domain of ${host}`,
    `wait, which can take weeks for many names because Let's Encrypt allows 50 a week, or use a wildcard: add its route and a DNS hook (docs/routes.md#dns-01), or ${ownCertificate}`,
  ];
}

/** Finds the most likely cause in the name's DNS records. It is only a guess, because nodes may be behind NAT or a load balancer. */
function wrongAddress(
  { addresses, servers, entryAddresses }: Findings,
  type: Problem['type'],
): Finding | undefined {
  const failed = addresses.map((address) => failedNodeAt(address, servers)).find(Boolean);
  if (failed) return failed;
  const foreign = addresses.filter(
    (address) => !nodeAt(address, servers) && !entryAddresses?.includes(address),
  );
  const ipv6 = foreign.find(isIpv6);
  if (ipv6) {
    return {
      finding: `its AAAA record ${ipv6}, which is tried first, is not the address of a node that serves routes`,
      remedy: 'correct or remove the AAAA record',
    };
  }
  if (foreign.length === 0) return undefined;
  const target = entryAddresses?.find((one) => !isIpv6(one)) ?? 'a node';
  const hasPublicIpv4 = (node: ClusterNode) =>
    [node.Status.Addr, ...ownAddresses(node)].some((one) => isPublicAddress(one) && !isIpv6(one));
  // A provider's NAT hides a node's public address from the node, so the name is probably right.
  if (type === 'connection' && foreign.every(isPublicAddress) && !servers.some(hasPublicIpv4))
    return {
      finding: 'the nodes have only private addresses',
      remedy: `open port 80 in the provider's firewall, or forward port 80 of ${foreign[0]} to ${target}; if that address is not yours, correct the A record`,
    };
  return {
    finding: `${foreign[0]} is not the address of a node that serves routes`,
    remedy: `point the name to ${target}, or forward port 80 of ${foreign[0]} to ${target}`,
  };
}

/** Returns a fault when all addresses of a name belong to failed nodes, because a validation would certainly fail. */
export function onlyFailedNodes(
  addresses: readonly string[],
  servers: readonly ClusterNode[],
): Fault | undefined {
  const [first, ...others] = addresses.map((address) => failedNodeAt(address, servers));
  if (!first || others.includes(undefined)) return undefined;
  return {
    kind: 'name',
    Message: `the name does not point to a working node: ${first.finding}`,
    Remedy: first.remedy,
  };
}

interface Finding {
  readonly finding: string;
  readonly remedy: string;
}

function failedNodeAt(address: string, servers: readonly ClusterNode[]): Finding | undefined {
  const node = nodeAt(address, servers);
  if (node === undefined || (node.Status.State !== 'down' && node.RouteServer?.IsServing !== false))
    return undefined;
  const state = node.Status.State === 'down' ? 'is down' : 'does not serve routes';
  return {
    finding: `${address} is node ${node.Description.Hostname}, which ${state}`,
    remedy: `repair that node or remove ${address} from DNS`,
  };
}

function nodeAt(address: string, servers: readonly ClusterNode[]): ClusterNode | undefined {
  return servers.find(
    ({ Status, HostNetworks = [] }) =>
      Status.Addr === address ||
      HostNetworks.some(({ Kind, Address }) => Kind === 'address' && hostOf(Address) === address),
  );
}
