/**
 * Holds the route settings that the managers send to a node. Pure. In: updates of shoal.v1.Routes/Watch. Out: the accumulated state as plain JSON, and
 * the part of that state that is safe to pass to HAProxy.
 */
import type { RouteCertificate } from '../../proto/generated/shoal/v1/RouteCertificate.ts';
import type { RoutesUpdate } from '../../proto/generated/shoal/v1/RoutesUpdate.ts';
import { parsePasswords } from '../../proto/routes/passwords.ts';
import { parseRouteHost } from '../../proto/routes/route.ts';
import type { CertifiedNames } from '../../proto/routes/settings.ts';
import { formatSubnet, parseSubnet } from '../../proto/syntax/ip-address.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { digestOf } from './digest.ts';
import { type ErrorPage, errorPageOf } from './haproxy-pages.ts';
import type { RouteProblem } from './route-table.ts';

/** Host names are split over several entries, because a command on HAProxy's socket is limited to 16 kB. */
const hostsPerEntry = 50;
const pemBlock = /-----BEGIN (CERTIFICATE|(?:RSA |EC )?PRIVATE KEY)-----([A-Za-z0-9+/=\s]+)-----END \1-----/g;

/** A line of HAProxy's list of certificates. */
export interface CertificateEntry {
  /** The name is derived from `pem` and `hosts`, so the names alone show which certificates a running HAProxy has. */
  readonly name: string;
  readonly pem: string;
  readonly hosts: readonly string[];
}

interface ServedCertificate {
  readonly id: string;
  readonly entries: readonly CertificateEntry[];
  readonly problems: readonly RouteProblem[];
}

export interface ServedState {
  readonly serves: boolean;
  readonly certificates: readonly ServedCertificate[];
  /** The ACME challenges, as pairs of token and key authorization. */
  readonly challenges: readonly (readonly [string, string])[];
  readonly trustedProxies: readonly string[];
  readonly certifiedNames?: CertifiedNames;
  /** Lists of USER:HASH by their id. */
  readonly passwords: Readonly<Record<string, readonly string[]>>;
  /** By the id of their service. */
  readonly errorPages?: Readonly<Record<string, ErrorPage>>;
}

export function withRoutesUpdate(before: ServedState | undefined, update: RoutesUpdate): ServedState {
  if (!update.serves)
    return { serves: false, certificates: [], challenges: [], trustedProxies: [], passwords: {} };
  const byId = new Map((update.complete ? [] : (before?.certificates ?? [])).map((one) => [one.id, one]));
  for (const id of update.removed_certificates ?? []) byId.delete(id);
  for (const wire of update.certificates ?? []) byId.set(wire.id ?? '', certificateOf(wire));
  return {
    serves: true,
    certificates: [...byId.values()],
    challenges: (update.challenges ?? [])
      .map(({ token = '', key_authorization = '' }) => [token, key_authorization] as const)
      .filter(([token, answer]) => /^[\w-]{1,256}$/.test(token) && /^[\w.-]{1,512}$/.test(answer)),
    trustedProxies: (update.trusted_proxies ?? []).flatMap((text) => {
      const subnet = parseSubnet(text);
      return subnet ? formatSubnet(subnet) : [];
    }),
    ...(update.certified_names && { certifiedNames: update.certified_names === 'public' ? 'public' : 'all' }),
    passwords: Object.fromEntries(
      (update.passwords ?? []).flatMap(({ id = '', users = [] }) => {
        const entries = parsePasswords(users.join('\n'));
        return 'fault' in entries ? [] : [[id, entries]];
      }),
    ),
    errorPages: Object.fromEntries(
      (update.error_pages ?? []).map(({ service_id = '', html = '' }) => [service_id, errorPageOf(html)]),
    ),
  };
}

export function certificateProblem(host: string, reason: string): RouteProblem {
  return {
    message: `the certificate of ${host} can't be used (${reason}), so the host is not served`,
    remedy: `replace the certificate: ${shoal} service update --route-certificate SECRET SERVICE`,
    cause: 'certificate',
    host,
  };
}

/** Sanitizes a certificate for HAProxy. Only the well-formed PEM blocks are passed on, and the certificate's id is never passed on. */
function certificateOf({ id = '', pem: text = '', hosts: names = [] }: RouteCertificate): ServedCertificate {
  const hosts = names.filter((host) => parseRouteHost(host) === host).sort();
  const blocks = [...text.matchAll(pemBlock)].map(([, label, body = '']) => {
    const lines = body.replace(/\s/g, '').match(/.{1,64}/g) ?? [];
    return [`-----BEGIN ${label}-----`, ...lines, `-----END ${label}-----\n`].join('\n');
  });
  const pem = blocks.join('');
  if (!pem.includes('CERTIFICATE-----') || !pem.includes('PRIVATE KEY-----')) {
    const reason = 'it is not a certificate with an unencrypted private key in PEM format';
    return { id, entries: [], problems: hosts.map((host) => certificateProblem(host, reason)) };
  }
  const entries: CertificateEntry[] = [];
  for (let start = 0; start < hosts.length; start += hostsPerEntry) {
    const some = hosts.slice(start, start + hostsPerEntry);
    entries.push({ name: digestOf(`${pem}${some.join()}`), pem, hosts: some });
  }
  return { id, entries, problems: [] };
}
