/** The route flags of services, `swarm init` and `swarm update`. Each flag sets a label. */
import type { Command } from 'commander';
import { imageOf, resolveImage } from '../../proto/images/resolution.ts';
import type { Labels, ServiceSpec } from '../../proto/objects/objects.ts';
import { routeDetailLabels } from '../../proto/options/route-options.ts';
import { describeOption } from '../../proto/options/service-options.ts';
import {
  formatRoutes,
  parseRoute,
  parseRouteName,
  quotedRoute,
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
  dnsHookLabels,
  trustedProxiesLabel,
  withoutEmptyRouteSettings,
} from '../../proto/routes/settings.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { ApiClient } from '../client/api-client.ts';
import { collect } from '../client/command-context.ts';
import { registryAccess } from '../client/image-look-up.ts';
import { readTextFile } from '../client/text-files.ts';
import { printNote } from '../output/output.ts';
import { UsageError } from '../usage-error.ts';
import { withLabel } from './service-flags.ts';
import { type ListFlag, mergedAt } from './service-list-flags.ts';

const routeOption = describeOption('route');
/** These flags can be repeated. */
const detailLists = [
  { ...describeOption('route.certificate'), separator: ',' },
  { ...describeOption('route.headers'), separator: '\n' },
];

export const routeFlag: ListFlag = {
  name: 'route',
  argument: routeOption.argument,
  description: routeOption.help,
  removes: 'host[/path]',
  add(spec, values) {
    const added = parseAll(values, '--route', parseRoute);
    return withRoutes(spec, mergedAt(routesOf(spec.Labels), added, routeName, '--route'));
  },
  remove(spec, values) {
    // The value may include `=PORT`, as the label does.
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
    if ('fault' in parsed) throw new UsageError(`${flag} ${quotedRoute(text)} ${parsed.fault}`);
    return parsed;
  });
}

function withRoutes(spec: ServiceSpec, routes: readonly Route[]): ServiceSpec {
  return withLabel(spec, routeLabel, formatRoutes(routes));
}

export function addRouteDetailFlags(command: Command): void {
  for (const { flag, argument, help } of detailLists)
    command.option(`${flag} ${argument}`, `${help} (empty: none)`, collect);
}

/** Replaces the service's certificate secrets and headers with the flags' values. Removing the service's last route also removes what belongs to it. */
export function withRouteDetails(
  before: ServiceSpec | undefined,
  spec: ServiceSpec,
  valuesOf: (flag: string) => readonly string[],
): ServiceSpec {
  let next = spec;
  if (before?.Labels[routeLabel] !== undefined && spec.Labels[routeLabel] === undefined)
    for (const label of routeDetailLabels) next = withLabel(next, label, '');
  for (const { flag, label, separator } of detailLists) {
    const values = valuesOf(flag!.slice('--'.length));
    if (values.length > 0) next = withLabel(next, label, values.filter(Boolean).join(separator));
  }
  return next;
}

export interface RouteSettingFlags {
  acmeEmail?: string;
  acmeAgree?: boolean;
  acmeDirectory?: string;
  acmeCa?: string;
  acmeDnsImage?: string;
  acmeDnsSecret?: string;
  acmeDnsCommand?: string;
  acmeDnsAlias?: string;
  acmeDnsResolver?: string;
  acmeDnsWait?: string;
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
      'CA certificates to trust when connecting to the ACME directory (empty: the public CAs)',
    )
    .option(
      '--route-trusted-proxies <list>',
      'addresses and subnets of proxies whose X-Forwarded headers are kept, separated by commas (empty: none)',
    );
}

/** Only `swarm update` has these flags, because a new cluster has no secret. */
export function addDnsHookFlags(command: Command): Command {
  return command
    .option(
      '--acme-dns-image <image>',
      'image of the hook that sets TXT records for DNS-01 (empty: remove the hook)',
    )
    .option('--acme-dns-secret <secret>', 'secret that the DNS hook gets as /run/secrets/dns-hook')
    .option(
      '--acme-dns-command <command>',
      "command of the DNS hook, before present|cleanup NAME VALUE (empty: the image's entrypoint)",
    )
    .option(
      '--acme-dns-alias <domain>',
      'domain into which the DNS hook follows a CNAME at _acme-challenge (empty: none)',
    )
    .option(
      '--acme-dns-resolver <address>',
      "resolver that finds the public name servers for DNS-01 (empty: the leader's)",
    )
    .option(
      '--acme-dns-wait <duration>',
      'time to wait for a TXT record instead of asking its name servers (empty: ask them)',
    );
}

/** Pins the hook's image to a digest, so that nobody gets the hook's secret by pushing the same tag. */
export async function withPinnedDnsHook<Flags extends RouteSettingFlags>(
  flags: Flags,
  client: ApiClient,
): Promise<Flags> {
  const Image = flags.acmeDnsImage;
  if (!Image) return flags;
  const job = { Name: 'dns-hook', Labels: {}, Mode: {}, TaskTemplate: { ContainerSpec: { Image } } };
  const { spec, warnings, notes } = await resolveImage(job, registryAccess(client, {}, [], printNote));
  for (const note of notes) printNote(note);
  if (warnings.length > 0)
    printNote(
      `Warning: ${Image} is neither in the cluster nor in a public registry that answers, so the hook runs only on nodes that have it. To keep it in the cluster, run "${shoal} image push ${Image}" and repeat this command.`,
    );
  return { ...flags, acmeDnsImage: imageOf(spec) };
}

/** Takes the cluster's current labels and returns the labels that the flags set. An empty value removes its label. */
export type RouteSettings = (present: Labels) => Labels;

/** Returns undefined when no route flag was given. Reads the file that a flag names, and throws for invalid values. */
export function readRouteSettings(flags: RouteSettingFlags): RouteSettings | undefined {
  const values = [
    ['--acme-email', acmeEmailLabel, flags.acmeEmail],
    ['--acme-directory', acmeDirectoryLabel, flags.acmeDirectory],
    ['--acme-ca', acmeCaLabel, flags.acmeCa && (readTextFile(flags.acmeCa, 'the CA file') || ' ')],
    ['--acme-dns-image', dnsHookLabels.image, flags.acmeDnsImage],
    ['--acme-dns-secret', dnsHookLabels.secret, flags.acmeDnsSecret],
    ['--acme-dns-command', dnsHookLabels.command, flags.acmeDnsCommand],
    ['--acme-dns-alias', dnsHookLabels.alias, flags.acmeDnsAlias],
    ['--acme-dns-resolver', dnsHookLabels.resolver, flags.acmeDnsResolver],
    ['--acme-dns-wait', dnsHookLabels.wait, flags.acmeDnsWait],
    ['--route-trusted-proxies', trustedProxiesLabel, flags.routeTrustedProxies],
  ] as const;
  const labels: Record<string, string> = {};
  if (flags.acmeDnsImage === '') for (const label of Object.values(dnsHookLabels)) labels[label] = '';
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

/** Describes how the flags affect the ordering of certificates. `labels` are the cluster's labels after the change. */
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
  if (
    agreedAcmeSettings(labels) ||
    (flags.acmeEmail ?? flags.acmeDirectory ?? flags.acmeCa ?? (flags.acmeDnsImage || undefined)) ===
      undefined
  )
    return '';
  const state = labels[acmeAgreedLabel] ? 'Orders and renewals have stopped' : 'No certificates are ordered';
  return `${state} until you accept the terms of ${authority} (${terms}): ${shoal} swarm update --acme-agree`;
}
