/**
 * Finds a user's certificates in secrets. In: secrets with PEM blocks in any order, such as one secret with a chain and another
 * with the key. Out: each certificate with its chain and key, or why there is none. Messages never include key material.
 */

import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import type { Secret, ServiceSpec } from '../../proto/objects/objects.ts';
import { type Route, routesOf, wildcardOf } from '../../proto/routes/route.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { nounWithNames } from '../../proto/syntax/wording.ts';
import { type CertificateFacts, certificateFactsOf } from '../model/kinds/certificates.ts';
import { certificateSecrets } from '../model/routes/route-secrets.ts';
import type { View } from '../model/view.ts';

export interface OwnCertificate {
  /** SHA-256 of the leaf, in hex. */
  readonly fingerprint: string;
  readonly facts: CertificateFacts & { readonly LacksIssuer?: true };
  /** The chain and the key, re-encoded so that nothing else in the secret reaches the nodes. */
  readonly pem: string;
  /** The certificate's host names, for use in messages. */
  readonly names: string;
  covers(host: string): boolean;
}

export interface FoundCertificates {
  readonly pairs: readonly OwnCertificate[];
  /** Why no certificate was found, as text that completes a sentence about the secrets. */
  readonly fault?: string;
}

const pemBlock = /-----BEGIN ([A-Z0-9 ]+)-----(?:(?!-----BEGIN ).)*?-----END \1-----/gs;
/** The maximum chain length. No authority issues longer chains. */
const longestChain = 10;

/**
 * Caches the parsed certificates by the first secret and the ids of all secrets. A wildcard certificate is checked once for each host name, and a
 * secret's data never changes.
 */
const known = new WeakMap<Secret, Map<string, FoundCertificates>>();

/** The certificates that are known to cover one of a service's routes. Each host name of the service asks that again. */
const fitting = new WeakMap<readonly Route[], readonly OwnCertificate[]>();

export function certificatesIn(secrets: readonly Secret[]): FoundCertificates {
  const [first] = secrets;
  if (first === undefined) return { pairs: [] };
  const byIds = known.get(first) ?? new Map<string, FoundCertificates>();
  known.set(first, byIds);
  const ids = secrets.map(({ ID }) => ID).join();
  if (!byIds.has(ids)) {
    const text = secrets.map(({ Spec }) => Buffer.from(Spec.Data ?? '', 'base64')).join('\n');
    byIds.set(ids, parseCertificates(text));
  }
  return byIds.get(ids)!;
}

function parseCertificates(text: string): FoundCertificates {
  const certificates: X509Certificate[] = [];
  const keys: KeyObject[] = [];
  const refuse = (fault: string) => ({ pairs: [], fault });
  for (const [block, type = ''] of text.matchAll(pemBlock)) {
    const isKey = type.endsWith('PRIVATE KEY');
    if (isKey && /ENCRYPTED/.test(block))
      return refuse('the private key has a passphrase: remove it with "openssl pkey -in KEY -out NEW-KEY"');
    try {
      if (isKey) keys.push(createPrivateKey(block));
      else if (type === 'CERTIFICATE') certificates.push(new X509Certificate(block));
    } catch {
      return refuse(`a ${isKey ? 'private key' : 'certificate'} is damaged`);
    }
  }
  if (certificates.length === 0) return refuse('there is no certificate in PEM format');
  if (keys.length === 0)
    return refuse(
      'there is no private key in PEM format: add it to the secret, or also specify the secret that contains the key',
    );
  const pairs = certificates.flatMap((leaf) => {
    const key = keys.find((one) => leaf.checkPrivateKey(one));
    const isIssuer =
      !leaf.subjectAltName && certificates.some((one) => one !== leaf && one.checkIssued(leaf));
    return key && !isIssuer ? [pairOf(leaf, key, certificates)] : [];
  });
  return pairs.length > 0 ? { pairs } : refuse('the private key belongs to another certificate');
}

function pairOf(leaf: X509Certificate, key: KeyObject, all: readonly X509Certificate[]): OwnCertificate {
  const chain = [leaf];
  while (chain.length < longestChain) {
    const isNew = (one: X509Certificate) => chain.every(({ raw }) => !raw.equals(one.raw));
    const issuer = all.find((one) => isNew(one) && chain.at(-1)!.checkIssued(one));
    if (issuer === undefined) break;
    chain.push(issuer);
  }
  // Only the first link is checked, because a complete chain also ends without its root.
  const lacksIssuer = chain.length === 1 && leaf.issuer !== leaf.subject;
  const names = new Set(leaf.subjectAltName?.toLowerCase().replaceAll('dns:', '').split(', '));
  return {
    fingerprint: leaf.fingerprint256.replaceAll(':', '').toLowerCase(),
    facts: { ...certificateFactsOf(leaf), ...(lacksIssuer && { LacksIssuer: true }) },
    pem: chain.map(String).join('') + key.export({ type: 'pkcs8', format: 'pem' }),
    names: leaf.subjectAltName?.replaceAll('DNS:', '') ?? 'no host name',
    // The subject's common name is ignored, as it is by browsers. The set only saves time with many names.
    covers: (host) =>
      (names.has(host) || names.has(wildcardOf(host))) &&
      leaf.checkHost(host, { subject: 'never', partialWildcards: false }) !== undefined,
  };
}

/** Returns the certificate secrets that a service specifies. If they hold no certificate for any of its routes, also returns the reason. */
export function ownCertificatesOf(
  view: Pick<View, 'find'>,
  { Labels }: Pick<ServiceSpec, 'Labels'>,
): { readonly secrets: readonly Secret[]; readonly fault: string | undefined } {
  const named = certificateSecrets(view, Labels);
  const missing = named.find(({ secret }) => secret === undefined);
  if (missing)
    return {
      secrets: [],
      fault: `secret ${missing.name} not found: create it with "${shoal} secret create"`,
    };
  const secrets = named.map(({ secret }) => secret!);
  const { pairs, fault } = certificatesIn(secrets);
  const where = nounWithNames(
    'secret',
    secrets.map(({ Spec }) => Spec.Name),
  );
  if (fault || pairs.length === 0) return { secrets, fault: fault && `in ${where}, ${fault}` };
  const routes = routesOf(Labels);
  if (fitting.get(routes) === pairs || pairs.some(({ covers }) => routes.some(({ host }) => covers(host)))) {
    fitting.set(routes, pairs);
    return { secrets, fault: undefined };
  }
  return {
    secrets,
    fault: `the certificate in ${where} is for ${pairs[0]!.names.slice(0, 200)}, not for ${routes[0]?.host}`,
  };
}
