/**
 * Branded identifiers. Every object of the cluster has an id of 25 characters of base 36, as Docker's swarm
 * objects do; the brand prevents passing a service's id where a node's is expected.
 */
import type { Random } from '../runtime/runtime.ts';

declare const brand: unique symbol;

/** The id of an object of kind K. */
export type Id<K extends string> = string & { readonly [brand]: K };

export type ClusterId = Id<'cluster'>;
export type NodeId = Id<'node'>;
export type ServiceId = Id<'service'>;
export type RevisionId = Id<'revision'>;
export type TaskId = Id<'task'>;
export type FailureId = Id<'failure'>;
export type StackId = Id<'stack'>;
export type NetworkId = Id<'network'>;
export type SecretId = Id<'secret'>;
export type ConfigId = Id<'config'>;
export type UserId = Id<'user'>;
export type VolumeId = Id<'volume'>;
export type RemovedVolumeId = Id<'removedVolume'>;
export type ImageId = Id<'image'>;
export type WebhookId = Id<'webhook'>;
export type CertificateId = Id<'certificate'>;
export type AcmeAccountId = Id<'acmeAccount'>;

/** Creates new identifiers. It is passed to code that must not generate random numbers itself. */
export type NewId = <I extends Id<string>>() => I;

const idLength = 25;
const randomBytesPerId = 16;

/**
 * A new identifier: 128 random bits as 25 base-36 digits, padded on the left with zeros, which is the
 * form of SwarmKit's identifiers.
 */
export function newId<I extends Id<string>>(random: Random): I {
  let value = 0n;
  for (const byte of random.bytes(randomBytesPerId)) value = (value << 8n) | BigInt(byte);
  return value.toString(36).padStart(idLength, '0').slice(-idLength) as I;
}

/** Whether `text` has the form of an identifier (not whether an object of that id exists). */
export function isId(text: string): boolean {
  return /^[0-9a-z]{25}$/.test(text);
}

/** Casts `text` from an external source to an id type, without checking it. */
export function asId<I extends Id<string>>(text: string): I {
  return text as I;
}
