/** The cluster's settings for routes and their certificates: labels of its spec, set by `shoal swarm update`. Pure. */
import type { Labels } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import { splitWords } from '../syntax/command-line.ts';
import { parseDurationMs } from '../syntax/duration.ts';
import { familyOf, formatAddress, normalSubnet, parseAddress } from '../syntax/ip-address.ts';

export const httpPort = 80;
export const httpsPort = 443;
/** This path returns 200 for any host name, even over plain HTTP, so that a load balancer can check a node. */
export const healthPath = '/.well-known/shoal/health';

/**
 * The node label that selects route servers. If any node has the value `true`, only such nodes serve routes. A node with `false`
 * never does.
 */
export const servesRoutesLabel = 'shoal.routes';

export const acmeEmailLabel = 'shoal.acme.email';
/** The URL of the authority's ACME directory. */
export const acmeDirectoryLabel = 'shoal.acme.directory';
/** The label with the ACME directory whose terms the user has accepted. The user must agree again after switching to another authority. */
export const acmeAgreedLabel = 'shoal.acme.agreed';
/** The label with the CA certificates (PEM) that replace the default roots for HTTPS connections to the ACME directory. */
export const acmeCaLabel = 'shoal.acme.ca';
/** The labels of the DNS hook, by the last word of their flags. */
export const dnsHookLabels = {
  image: 'shoal.acme.dns.image',
  secret: 'shoal.acme.dns.secret',
  command: 'shoal.acme.dns.command',
  alias: 'shoal.acme.dns.alias',
  resolver: 'shoal.acme.dns.resolver',
  wait: 'shoal.acme.dns.wait',
} as const;
/** The label with the comma-separated addresses and subnets of proxies whose forwarding headers are trusted. */
export const trustedProxiesLabel = 'shoal.routes.trusted-proxies';
/** The label with the entry addresses, separated by commas. */
export const entryAddressLabel = 'shoal.entry-address';

export const defaultAcmeDirectory = 'https://acme-v02.api.letsencrypt.org/directory';

export interface AcmeSettings {
  readonly directory: string;
  readonly email: string | undefined;
  readonly ca: string | undefined;
  readonly dnsHook?: DnsHook;
}

/** The program that adds and removes the TXT records of DNS-01. The fields have the values of `dnsHookLabels`. */
export type DnsHook = Readonly<
  Record<'image' | 'secret', string> & Partial<Record<keyof typeof dnsHookLabels, string>>
>;

export function dnsHookOf(labels: Labels): DnsHook | undefined {
  if (!labels[dnsHookLabels.image] || !labels[dnsHookLabels.secret]) return undefined;
  const fields = Object.entries(dnsHookLabels).filter(([, label]) => label in labels);
  return Object.fromEntries(fields.map(([field, label]) => [field, labels[label]])) as DnsHook;
}

export function acmeDirectoryOf(labels: Labels): string {
  return labels[acmeDirectoryLabel] ?? defaultAcmeDirectory;
}

/** Returns undefined until the user has accepted the current authority's terms. The authority must not be contacted before that. */
export function agreedAcmeSettings(labels: Labels): AcmeSettings | undefined {
  const directory = acmeDirectoryOf(labels);
  if (labels[acmeAgreedLabel] !== directory) return undefined;
  const dnsHook = dnsHookOf(labels);
  return { directory, email: labels[acmeEmailLabel], ca: labels[acmeCaLabel], ...(dnsHook && { dnsHook }) };
}

const privateName =
  /^[^.]+$|\.(corp|example|home|home\.arpa|internal|invalid|lan|local|localdomain|localhost|test)$/;

/** Whether the name is private, so that the authority can't certify it. A user's own authority may certify any name. */
export function isPrivateName(settings: AcmeSettings, host: string): boolean {
  return privateName.test(host) && isLetsEncrypt(settings);
}

function isLetsEncrypt({ directory }: AcmeSettings): boolean {
  return /^https:\/\/[^/]*\.letsencrypt\.org\//.test(directory);
}

/** The host names for which a cluster wants certificates. Empty stands for none. */
export type CertifiedNames = 'all' | 'public' | '';

export function certifiedNamesOf(labels: Labels): CertifiedNames {
  const settings = agreedAcmeSettings(labels);
  if (!settings) return '';
  return isLetsEncrypt(settings) ? 'public' : 'all';
}

/** Whether the host name is never served over plain HTTP, not even before its first certificate. */
export function needsCertificate(names: CertifiedNames, host: string): boolean {
  return names === 'all' || (names === 'public' && !privateName.test(host));
}

/** Returns the trusted proxies in CIDR form. */
export function trustedProxiesOf(labels: Labels): string[] {
  return proxyTexts(labels).flatMap((text) => normalSubnet(text) ?? []);
}

function proxyTexts(labels: Labels): string[] {
  return labels[trustedProxiesLabel]?.split(',').map((text) => text.trim()) ?? [];
}

/** Returns the addresses in their normal form, or undefined unless `text` lists at most one address of each family. */
export function parseEntryAddresses(text: string): string[] | undefined {
  const parts = text === '' ? [] : text.split(',');
  const addresses = parts.flatMap((part) => parseAddress(part.trim()) ?? []).map(formatAddress);
  return new Set(addresses.map(familyOf)).size === parts.length ? addresses : undefined;
}

export function entryAddressesOf(cluster: { Spec: { Labels: Labels } } | undefined): string[] {
  return parseEntryAddresses(cluster?.Spec.Labels[entryAddressLabel] ?? '') ?? [];
}

const settingLabels = [
  acmeEmailLabel,
  acmeDirectoryLabel,
  acmeAgreedLabel,
  acmeCaLabel,
  ...Object.values(dnsHookLabels),
  trustedProxiesLabel,
  entryAddressLabel,
];

/** An empty value removes a setting. Omitting the label is not enough, because an update without any labels keeps all existing labels. */
export function withoutEmptyRouteSettings(labels: Labels): Labels {
  return Object.fromEntries(
    Object.entries(labels).filter(([label, value]) => value !== '' || !settingLabels.includes(label)),
  );
}

/** Throws for invalid values of these settings. */
export function checkRouteSettings(
  labels: Labels,
  errorOf = (fault: string, label: string) =>
    new ShoalError('invalid-argument', `Spec.Labels: ${label} ${fault}`),
): void {
  const check = (label: string, isValid: (value: string) => boolean, wanted: string): void => {
    const value = labels[label];
    if (value === undefined || isValid(value)) return;
    // Don't quote the CA value, because the user may have passed a private key by mistake.
    const found = label === acmeCaLabel ? '' : `, not ${JSON.stringify(value)}`;
    throw errorOf(`must be ${wanted}${found}`, label);
  };
  const isUrl = (value: string) => /^https:\/\/[^\s/@]+(\/\S*)?$/.test(value) && URL.canParse(value);
  check(acmeEmailLabel, (value) => /^[^\s@,]+@[^\s@,]+\.[^\s@,]+$/.test(value), 'an email address');
  check(acmeDirectoryLabel, isUrl, 'the https:// URL of an ACME directory');
  check(acmeAgreedLabel, isUrl, 'the https:// URL of an ACME directory');
  check(
    acmeCaLabel,
    (value) => value.includes('-----BEGIN CERTIFICATE-----') && !value.includes('PRIVATE KEY'),
    'certificates in PEM format, without a private key',
  );
  const { image, secret, command, alias, resolver, wait } = dnsHookLabels;
  check(image, (value) => /^\w[\w.:/@-]{0,499}$/.test(value), 'the name of an image');
  check(secret, (value) => /^[\w.-]{1,255}$/.test(value), 'the name of a secret, without a version');
  check(
    command,
    (value) => value.length <= 1000 && splitWords(value).length > 0,
    'a command of at most 1000 characters',
  );
  check(alias, (value) => /^(?=.{1,253}$)[a-z0-9_-]+(\.[a-z0-9_-]+)+$/.test(value), 'a domain in lower case');
  check(resolver, (value) => parseAddress(value) !== undefined, 'an IP address');
  check(
    wait,
    (value) => (parseDurationMs(value) ?? Infinity) <= 3_600_000,
    'a duration of at most 1h, such as 2m',
  );
  check(
    entryAddressLabel,
    (value) => parseEntryAddresses(value) !== undefined,
    'an IPv4 address, an IPv6 address or one of each, without a prefix length',
  );
  check(
    trustedProxiesLabel,
    () => proxyTexts(labels).every(normalSubnet),
    'IP addresses or subnets, separated by commas',
  );
}
