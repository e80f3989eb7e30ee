/**
 * Negotiates the protocol version of a link between two managers. The opening side offers its versions as TLS application protocols (ALPN), and the
 * accepting side chooses the highest version that it supports. Pure.
 *
 * Each release adds a version, and also supports that of the previous release. The numbers are also the cluster's feature versions (manager/model/feature-version.ts).
 */

/** The versions that this release supports. */
export const linkVersions: readonly number[] = [4, 5];

/**
 * A pseudo-version that is always offered, and is chosen when there is no common version. The accepting side then sends its
 * versions and closes the link.
 */
export const versionsOnly = 0;

/** The application protocols for bulk data (proto/bulk/connection.ts): one for volumes and one for images. */
export const transferProtocol = 'shoal-transfer/1';
export const imageProtocol = 'shoal-images/1';
export const bulkProtocols = [transferProtocol, imageProtocol] as const;
export type BulkProtocol = (typeof bulkProtocols)[number];

/** The application protocols that the opening side offers. */
export function protocolsOf(versions: readonly number[]): string[] {
  return [...versions, versionsOnly].map((version) => `shoal-link/${version}`);
}

/** Returns the link version that an ALPN protocol names, or undefined if the protocol is not a link protocol. */
export function parseLinkVersion(protocol: string | false | null): number | undefined {
  const version = /^shoal-link\/(\d+)$/.exec(protocol || '')?.[1];
  return version === undefined ? undefined : Number(version);
}

/** Chooses an offered ALPN protocol, given the supported link `versions`. Returning undefined makes TLS reject the client. */
export function chosenProtocol(offered: readonly string[], versions: readonly number[]): string | undefined {
  const highestFirst = protocolsOf([...versions].sort((a, b) => b - a));
  return [...highestFirst, ...bulkProtocols, 'h2'].find((supported) => offered.includes(supported));
}
