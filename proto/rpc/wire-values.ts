import type { GenericResource__Output as WireGenericResource } from '../generated/docker/swarmkit/v1/GenericResource.ts';
import type { NodeDescription__Output as WireNodeDescription } from '../generated/docker/swarmkit/v1/NodeDescription.ts';
import type { Timestamp__Output as WireTimestamp } from '../generated/google/protobuf/Timestamp.ts';
import type { GenericResource, TLSInfo } from '../objects/objects.ts';

const firstSecond = Date.UTC(1000, 0, 1) / 1000;

const lastSecond = Date.UTC(9999, 11, 31, 23, 59, 59) / 1000;

/** Converts an RFC 3339 time, with nanoseconds; undefined when it is empty or invalid. */
export function wireTimestamp(time: string | undefined): WireTimestamp | undefined {
  if (!time) return undefined;
  const milliseconds = Date.parse(time);
  if (Number.isNaN(milliseconds)) return undefined;
  return { seconds: String(Math.floor(milliseconds / 1000)), nanos: nanosOf(time) };
}

/** Returns the fraction of an RFC 3339 time in nanoseconds. */
export function nanosOf(time: string): number {
  const fraction = /\.(\d{1,9})/.exec(time)?.[1] ?? '';
  return Number(fraction.padEnd(9, '0'));
}

/**
 * Converts a protobuf time to RFC 3339 in UTC. The fraction has three digits, or nine if the time is more precise. Returns undefined for years outside
 * of 1000 to 9999 and for invalid nanoseconds.
 */
export function dockerTime(time: WireTimestamp): string | undefined {
  const nanos = time.nanos ?? 0;
  const seconds = Number(time.seconds ?? 0);
  if (!(seconds >= firstSecond && seconds <= lastSecond && nanos >= 0 && nanos < 1e9)) return undefined;
  const second = new Date(seconds * 1000).toISOString().slice(0, 19);
  const digits = String(nanos).padStart(9, '0');
  return `${second}.${digits.endsWith('000000') ? digits.slice(0, 3) : digits}Z`;
}

export function dockerGenericResource(resource: WireGenericResource): GenericResource {
  const { named_resource_spec: named, discrete_resource_spec: discrete } = resource;
  if (named) return { NamedResourceSpec: { Kind: named.kind ?? '', Value: named.value ?? '' } };
  return { DiscreteResourceSpec: { Kind: discrete?.kind ?? '', Value: Number(discrete?.value ?? 0) } };
}

export function wireGenericResource(resource: GenericResource): WireGenericResource {
  const { NamedResourceSpec: named, DiscreteResourceSpec: discrete } = resource;
  if (named) {
    return {
      named_resource_spec: { kind: named.Kind, value: named.Value },
      resource: 'named_resource_spec',
    };
  }
  return {
    discrete_resource_spec: { kind: discrete?.Kind, value: String(discrete?.Value ?? 0) },
    resource: 'discrete_resource_spec',
  };
}

/** The certificate's issuer in its wire form. */
export function wireTlsInfo(info: TLSInfo): WireNodeDescription['tls_info'] {
  return {
    trust_root: Buffer.from(info.TrustRoot),
    cert_issuer_subject: Buffer.from(info.CertIssuerSubject, 'base64'),
    cert_issuer_public_key: Buffer.from(info.CertIssuerPublicKey, 'base64'),
  };
}

/** Nanoseconds of a wire duration; undefined when it is absent. */
export function nanosecondsOf(
  duration: { seconds?: string | undefined; nanos?: number | undefined } | undefined,
): number | undefined {
  return duration === undefined ? undefined : Number(duration.seconds ?? 0) * 1e9 + (duration.nanos ?? 0);
}

/** Converts ms since the epoch to a protobuf time. */
export function wireTime(milliseconds: number): WireTimestamp {
  const seconds = Math.floor(milliseconds / 1000);
  return { seconds: String(seconds), nanos: Math.round((milliseconds - seconds * 1000) * 1_000_000) };
}

/** Milliseconds of a protobuf time or duration; 0 when it is absent. */
export function millisecondsOf(time: WireTimestamp | null | undefined): number {
  return Number(time?.seconds ?? 0) * 1000 + (time?.nanos ?? 0) / 1_000_000;
}

/** Encodes a message as JSON, with its byte fields in base64. */
export function jsonWithBytes(value: unknown): string {
  return JSON.stringify(value, bytesToText);
}

export function parseWithBytes<T>(json: string): T {
  return JSON.parse(json, textToBytes);
}

const bytesKey = 'shoal.bytes';

function bytesToText(_key: string, value: unknown): unknown {
  const bytes = value as { type?: string; data?: number[] } | null;
  return bytes?.type === 'Buffer' && Array.isArray(bytes.data)
    ? { [bytesKey]: Buffer.from(bytes.data).toString('base64') }
    : value;
}

function textToBytes(_key: string, value: unknown): unknown {
  const text = (value as Record<string, unknown> | null)?.[bytesKey];
  return typeof text === 'string' ? Buffer.from(text, 'base64') : value;
}
