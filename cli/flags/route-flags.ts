/** The flags for routes: those of services, and those of `swarm init` and `swarm update`. Each sets a label. */
import type { Command } from 'commander';
import type { Labels, ServiceSpec } from '../../proto/objects/objects.ts';
import { optionLabel } from '../../proto/options/service-options.ts';
import {
  formatRoutes,
  parseRoute,
  parseRouteName,
  type Route,
  type RouteFault,
  routeLabel,
  routeName,
  routesOf,
  routeTexts,
} from '../../proto/routes/route.ts';
import {
  acmeAgreedLabel,
  acmeCaLabel,
  acmeDirectoryLabel,
  acmeDirectoryOf,
  acmeEmailLabel,
  agreedAcmeSettings,
  checkRouteSettings,
  defaultAcmeDirectory,
  trustedProxiesLabel,
  withoutEmptyRouteSettings,
} from '../../proto/routes/settings.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { ApiClient } from '../client/api-client.ts';
import { collect } from '../client/command-context.ts';
import { readTextFile } from '../client/text-files.ts';
import { UsageError } from '../usage-error.ts';
import { type ListFlag, mergedAt } from './service-list-flags.ts';
import { withLabel } from './service-option-flags.ts';

const certificateLabel = optionLabel('route.certificate');

export const routeFlag: ListFlag = {
  name: 'route',
  argument: '<host[/path]=port>',
  description: 'routes, which send HTTP and HTTPS requests for a host name to a port of the tasks',
  removes: 'host[/path]',
  add(spec, values) {
    const added = parseAll(values, '--route', parseRoute);
    return withRoutes(spec, mergedAt(routesOf(spec.Labels), added, routeName, '--route'));
  },
  remove(spec, values) {
    // The port may be there, as it is in the label.
    const gone = parseAll(values, '--route-rm', (text) => parseRouteName(text.split('=')[0]!)).map(routeName);
    const left = routesOf(spec.Labels).filter((route) => !gone.includes(routeName(route)));
    return left.length === routesOf(spec.Labels).length ? spec : withRoutes(spec, left);
  },
};

function parseAll<T extends object>(
  values: readonly string[],
  flag: string,
  parse: (text: string) => T | RouteFault,
): T[] {
  const texts = values.flatMap((value) => (routeTexts(value).length > 0 ? routeTexts(value) : ['']));
  return texts.map((text) => {
    const parsed = parse(text);
    if ('fault' in parsed) throw new UsageError(`${flag} ${JSON.stringify(text)} ${parsed.fault}`);
    return parsed;
  });
}

function withRoutes(spec: ServiceSpec, routes: readonly Route[]): ServiceSpec {
  return withLabel(spec, routeLabel, formatRoutes(routes));
}

export function addCertificateFlag(command: Command): void {
  command.option(
    '--route-certificate <secret>',
    'secrets with your own certificates and their keys for the routes, in PEM format (empty: none)',
    collect,
  );
}

/** `secrets` replace those that the service names. They are also removed with its last route. */
export function withCertificates(
  before: ServiceSpec | undefined,
  spec: ServiceSpec,
  secrets: readonly string[],
): ServiceSpec {
  if (secrets.length > 0) return withLabel(spec, certificateLabel, secrets.filter(Boolean).join(','));
  const hasLostRoutes = before?.Labels[routeLabel] !== undefined && spec.Labels[routeLabel] === undefined;
  return hasLostRoutes ? withLabel(spec, certificateLabel, '') : spec;
}

/** An older daemon would store the cluster's labels and do nothing. */
export async function requireRoutes(client: ApiClient): Promise<void> {
  const { Components } = await client.get<{ Components?: { Name: string; Version: string }[] }>('/version');
  const version = Components?.find(({ Name }) => Name === 'Shoal')?.Version;
  if (version !== undefined && !/^0\.[0-2]\./.test(version)) return;
  throw new ShoalError(
    'not-supported',
    `routes need Shoal 0.3.0 or newer, and this daemon is ${version ? `Shoal ${version}` : 'not Shoal'}: upgrade all managers (docs/upgrade.md)`,
  );
}

export interface RouteSettingFlags {
  acmeEmail?: string;
  acmeAgree?: boolean;
  acmeDirectory?: string;
  acmeCa?: string;
  routeTrustedProxies?: string;
}

export function addRouteSettingFlags(command: Command): Command {
  return command
    .option('--acme-email <address>', 'contact address for the certificate authority (empty: none)')
    .option(
      '--acme-agree',
      "accept the certificate authority's terms, and order certificates for routes (=false: stop ordering)",
    )
    .option('--acme-directory <url>', "ACME directory of the certificate authority (empty: Let's Encrypt)")
    .option(
      '--acme-ca <file>',
      "CA certificates that verify the ACME directory's own HTTPS (empty: the public ones)",
    )
    .option(
      '--route-trusted-proxies <list>',
      'addresses and subnets of proxies whose X-Forwarded headers are kept, separated by commas (empty: none)',
    );
}

/** The labels that the flags set, given those of the cluster. An empty value removes its label. */
export type RouteSettings = (present: Labels) => Labels;

/** Undefined without any of the flags. Reads the file, and throws for invalid values. */
export function readRouteSettings(flags: RouteSettingFlags): RouteSettings | undefined {
  const values = [
    ['--acme-email', acmeEmailLabel, flags.acmeEmail],
    ['--acme-directory', acmeDirectoryLabel, flags.acmeDirectory],
    ['--acme-ca', acmeCaLabel, flags.acmeCa && (readTextFile(flags.acmeCa, 'the CA file') || ' ')],
    ['--route-trusted-proxies', trustedProxiesLabel, flags.routeTrustedProxies],
  ] as const;
  const labels: Record<string, string> = {};
  for (const [flag, label, value] of values) {
    if (value === undefined) continue;
    if (value !== '')
      checkRouteSettings({ [label]: value }, (message) => new UsageError(`${flag} ${message}`));
    labels[label] = value;
  }
  const { acmeAgree } = flags;
  if (acmeAgree === undefined) return Object.keys(labels).length > 0 ? () => labels : undefined;
  return (present) => ({
    ...labels,
    [acmeAgreedLabel]: acmeAgree ? acmeDirectoryOf(withoutEmptyRouteSettings({ ...present, ...labels })) : '',
  });
}

/** What the flags have done to the orders of certificates. `labels`: those of the cluster afterwards. */
export function agreementNote(flags: RouteSettingFlags, labels: Labels): string {
  const directory = acmeDirectoryOf(labels);
  const isLetsEncrypt = directory === defaultAcmeDirectory;
  const authority = isLetsEncrypt
    ? "Let's Encrypt"
    : `the certificate authority at ${new URL(directory).host}`;
  const terms = isLetsEncrypt ? 'https://letsencrypt.org/repository/' : `"termsOfService" in ${directory}`;
  if (flags.acmeAgree)
    return `You have accepted the terms of ${authority} (${terms}). It issues the certificates for routes.`;
  if (flags.acmeAgree === false)
    return 'Certificates are no longer ordered or renewed. Existing certificates are still served.';
  if (agreedAcmeSettings(labels) || (flags.acmeEmail ?? flags.acmeDirectory ?? flags.acmeCa) === undefined)
    return '';
  const state = labels[acmeAgreedLabel] ? 'Orders and renewals have stopped' : 'No certificates are ordered';
  return `${state} until you accept the terms of ${authority} (${terms}): shoal swarm update --acme-agree`;
}
