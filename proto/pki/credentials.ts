/**
 * The formats of a node's credentials: roles in certificates, join tokens and unlock keys. The formats are SwarmKit's, so a stock
 * Docker Engine reads them too. Error messages never quote invalid credentials, because they are secrets.
 */

import type { NodeRole } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import type { Random } from '../runtime/runtime.ts';
import { docker } from '../syntax/recommended-commands.ts';

/** The gRPC metadata key in which Shoal's nodes send their version. A stock Docker Engine does not send it. */
export const versionMetadataKey = 'shoal-version';

/**
 * The text that a node signs with its old key for re-enrolment: the certificate and the request, both in PEM.
 */
export function reEnrolmentStatement(certificatePem: string, requestPem: string): Uint8Array {
  return Buffer.from(`shoal: a node comes back\n${certificatePem}\n${requestPem}`);
}

/** Docker's message when a manager is locked; its clients search for this text. */
export const lockedMessage = `Swarm is encrypted and needs to be unlocked before it can be used. Please use "${docker} swarm unlock" to unlock it.`;

/** The common name of the cluster's certificate authority. Clients also use it as the TLS server name when they call the authority. */
export const authorityName = 'swarm-ca';

/** The organizational unit of certificates for a role. */
export function unitOfRole(role: NodeRole): string {
  return `swarm-${role}`;
}

/** Returns the node role for a certificate's organizational unit, or undefined if the unit names no role. */
export function roleOfUnit(unit: string | undefined): NodeRole | undefined {
  if (unit === 'swarm-manager') return 'manager';
  if (unit === 'swarm-worker') return 'worker';
  return undefined;
}

/** The parts of a join token. */
export interface JoinToken {
  /** SHA-256 of the root certificates' PEM, 50 digits of base 36. */
  readonly rootDigest: string;
  /** The token's secret, 25 digits of base 36. Each role has its own secret. */
  readonly secret: string;
}

const tokenPrefix = 'SWMTKN';
const tokenVersion = '1';
const digestDigits = 50;
const secretDigits = 25;
const secretBytes = 16;
const currentTokenHint = 'run `shoal swarm join-token worker` (or manager) on a manager for the current one';

/** Formats bytes as a big-endian number in base 36, padded with leading zeros to `digits` digits. */
export function base36(bytes: Uint8Array, digits: number): string {
  let value = 0n;
  for (const byte of bytes) value = (value << 8n) | BigInt(byte);
  return value.toString(36).padStart(digits, '0');
}

/** Formats the SHA-256 (32 bytes) of the root certificates for a join token. */
export function formatRootDigest(sha256: Uint8Array): string {
  return base36(sha256, digestDigits);
}

/** A new secret for a join token. */
export function newTokenSecret(random: Random): string {
  return base36(random.bytes(secretBytes), secretDigits);
}

export function formatJoinToken(token: JoinToken): string {
  return [tokenPrefix, tokenVersion, token.rootDigest, token.secret].join('-');
}

/** Reads a token that a user typed. Throws `invalid-argument` with the reason. */
export function parseJoinToken(text: string): JoinToken {
  const reject = (fault: string): never => {
    throw new ShoalError('invalid-argument', `invalid join token: ${fault}; ${currentTokenHint}`);
  };
  const trimmed = text.trim();
  if (trimmed === '') return reject('it is empty');
  if (trimmed.startsWith('SWMKEY-')) return reject('this is an unlock key (SWMKEY-…), not a join token');
  const [prefix, version, digest, secret, ...rest] = trimmed.split('-');
  if (prefix !== tokenPrefix) return reject('a join token begins with SWMTKN-1-');
  if (version === '2') return reject('it is for a FIPS cluster (SWMTKN-2-), which Shoal does not support');
  if (version !== tokenVersion) return reject('a join token begins with SWMTKN-1-');
  if (digest === undefined || secret === undefined) return reject('its end is missing');
  if (rest.length > 0) return reject('it has more than four parts');
  if (!/^[0-9a-z]*$/.test(digest + secret)) {
    return reject('it contains characters other than lowercase letters and digits');
  }
  if (digest.length !== digestDigits) {
    return reject(`its third part has ${digest.length} characters instead of ${digestDigits}`);
  }
  if (secret.length !== secretDigits) {
    return reject(`its last part has ${secret.length} characters instead of ${secretDigits}`);
  }
  return { rootDigest: digest, secret };
}

const unlockKeyPrefix = 'SWMKEY-1-';
const unlockKeyBytes = 32;

/** A new unlock key for managers' disks, as text. */
export function newUnlockKey(random: Random): string {
  return formatUnlockKey(random.bytes(unlockKeyBytes));
}

/** Formats an unlock key as SWMKEY-1- followed by its 32 bytes in unpadded base64. */
export function formatUnlockKey(key: Uint8Array): string {
  return unlockKeyPrefix + Buffer.from(key).toString('base64').replace(/=+$/, '');
}

/**
 * The 32 bytes of an unlock key that a user typed. Throws `invalid-argument`, without the key in the message.
 */
export function parseUnlockKey(text: string): Uint8Array {
  const trimmed = text.trim();
  const key = Buffer.from(trimmed.slice(unlockKeyPrefix.length), 'base64');
  if (key.length !== unlockKeyBytes || formatUnlockKey(key) !== trimmed) {
    throw new ShoalError(
      'invalid-argument',
      'invalid unlock key: expected SWMKEY-1- followed by 43 characters; `shoal swarm unlock-key` on an unlocked manager shows the current one',
    );
  }
  return Uint8Array.from(key);
}
