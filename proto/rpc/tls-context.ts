/** The TLS settings of connections to the cluster's port. */
import { createSecureContext, type SecureContext, type SecureContextOptions } from 'node:tls';
import type { IdentityPem } from '../pki/certificate.ts';

const minTlsVersion = 'TLSv1.3';

/**
 * Chooses the key exchange groups. `*` marks the groups for which a client sends a key share at once. With the default list of
 * OpenSSL 3.5, a handshake takes a third longer.
 */
const groups = '?*X25519MLKEM768:?*X25519:P-256:P-384:P-521';

export const clientSettings = { minVersion: minTlsVersion, ecdhCurve: groups } as const;

/** A node's own certificate (with any intermediates) and key, and the roots it trusts, all in PEM. */
export type NodeIdentity = IdentityPem;

export function secureContextOptions({
  rootsPem,
  certificatePem,
  keyPem,
}: NodeIdentity): SecureContextOptions {
  return { ca: rootsPem, cert: certificatePem, key: keyPem, minVersion: minTlsVersion };
}

const contexts = new WeakMap<NodeIdentity, SecureContext>();

/** Contexts are cached for each identity, because creating a context takes as long as a handshake. */
export function clientContext(roots: string, identity: NodeIdentity | undefined): SecureContext {
  const create = () =>
    createSecureContext({ ...(identity && secureContextOptions(identity)), ...clientSettings, ca: roots });
  if (identity?.rootsPem !== roots) return create();
  const context = contexts.get(identity) ?? create();
  contexts.set(identity, context);
  return context;
}
