/** shoal version and info: versions, and the state of this node and its cluster. */

import type { Command } from 'commander';
import type { Info } from '../../proto/api/docker.ts';
import type { Labels } from '../../proto/objects/objects.ts';
import { encryptLabel, encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import {
  acmeAgreedLabel,
  acmeDirectoryLabel,
  acmeDirectoryOf,
  acmeEmailLabel,
  agreedAcmeSettings,
  dnsHookLabels,
  entryAddressesOf,
  entryAddressLabel,
  trustedProxiesLabel,
} from '../../proto/routes/settings.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { binarySize } from '../../proto/syntax/quantity.ts';
import { clientApiVersion } from '../client/api-client.ts';
import type { Context } from '../client/command-context.ts';
import { parseTemplate } from '../output/go-template.ts';
import { typed } from '../output/go-value.ts';
import { print, printLines, printNote } from '../output/output.ts';

interface Version {
  readonly Version: string;
  readonly ApiVersion: string;
  readonly MinAPIVersion: string;
  readonly Os: string;
  readonly Arch: string;
  readonly Components: { Name: string; Version: string }[];
}

interface Flags {
  readonly format?: string;
}

const formatHelp = 'output format: json, or a Go template';

export function addSystemCommands(program: Command, context: Context): void {
  program
    .command('version')
    .description('show the client and daemon versions')
    .option('-f, --format <format>', formatHelp)
    .action(async (flags: Flags) => {
      const Client = clientVersion();
      const asked = await askVersion(context);
      const Server = asked instanceof ShoalError ? null : asked;
      printFormatted('Versions', { Client, Server }, flags, () => versionLines(Client, Server).join('\n'));
      if (asked instanceof ShoalError) throw asked;
    });
  program
    .command('info')
    .description('display information about this node, its cluster and its settings')
    .option('-f, --format <format>', formatHelp)
    .action(async (flags: Flags) => {
      const info = await context.client().get<Info>('/info');
      const ClientInfo = { Debug: false, ...clientVersion(), Plugins: [], Warnings: null };
      // The feature version is dropped, so that templates print exactly what docker prints.
      const { FeatureVersion: _version, ...Cluster } = info.Swarm.Cluster ?? {};
      const Swarm = info.Swarm.Cluster ? { ...info.Swarm, Cluster } : info.Swarm;
      printFormatted('Info', { ...info, Swarm, ClientInfo }, flags, () => infoLines(info).join('\n'));
      for (const warning of info.Warnings ?? []) printNote(warning.replace(/^(WARNING: )?/, 'WARNING: '));
    });
}

const architectures: Readonly<Record<string, string>> = { x64: 'amd64', ia32: '386' };

/** Describes this program's version with the same fields as docker's client. */
function clientVersion() {
  return {
    Version: packageVersion(),
    ApiVersion: clientApiVersion,
    DefaultAPIVersion: clientApiVersion,
    Os: process.platform,
    Arch: architectures[process.arch] ?? process.arch,
    Context: 'default',
    NodeVersion: process.version,
  };
}

/** `type` is the name of the value's type in go-types.ts, which templates use. */
function printFormatted(type: string, value: unknown, { format }: Flags, text: () => string): void {
  if (format === undefined) print(text());
  else printLines([parseTemplate(format === 'json' ? '{{json .}}' : format)(typed(type, value))]);
}

/** Fetches the daemon's version. Errors are returned, so that the client's version can be printed even without a daemon. */
async function askVersion(context: Context): Promise<Version | ShoalError> {
  try {
    return await context.client().get<Version>('/version');
  } catch (error) {
    return error instanceof ShoalError ? error : new ShoalError('unavailable', messageOf(error));
  }
}

function versionLines(client: { Version: string; NodeVersion: string }, server: Version | null): string[] {
  const component = (name: string) => server?.Components.find((one) => one.Name === name)?.Version;
  return [
    'Client:',
    ` Version:          ${client.Version}`,
    ` Node.js version:  ${client.NodeVersion}`,
    ...(server
      ? [
          '',
          'Server:',
          ` Version:          ${component('Shoal') ?? server.Version}`,
          ` API version:      ${server.ApiVersion} (minimum version ${server.MinAPIVersion})`,
          ` OS/Arch:          ${server.Os}/${server.Arch}`,
          ...(component('Shoal') ? [` Container engine: ${component('Engine') ?? ''}`] : []),
        ]
      : []),
  ];
}

function infoLines(info: Info): string[] {
  const { Swarm } = info;
  const isManager = Swarm.ControlAvailable;
  // Omits the line when the container engine doesn't report the value.
  const optional = (heading: string, value: string | number | undefined): string[] =>
    value === undefined || value === '' ? [] : [`${heading}: ${value}`];
  return [
    `Name: ${info.Name}`,
    ...optional('Engine Version', info.ServerVersion),
    ...optional('Operating System', info.OperatingSystem),
    ...optional('Kernel Version', info.KernelVersion),
    ...optional('Architecture', info.Architecture),
    ...optional('CPUs', info.NCPU),
    ...optional('Total Memory', info.MemTotal === undefined ? undefined : binarySize(info.MemTotal)),
    ...optional('HTTP Proxy', info.HttpProxy),
    ...optional('HTTPS Proxy', info.HttpsProxy),
    ...optional('No Proxy', info.NoProxy),
    `Swarm: ${Swarm.LocalNodeState}`,
    ...(Swarm.Error ? [` Error: ${Swarm.Error}`] : []),
    ...(Swarm.NodeID ? [` NodeID: ${Swarm.NodeID}`, ` Is Manager: ${isManager}`] : []),
    ...(Swarm.Cluster
      ? [` ClusterID: ${Swarm.Cluster.ID}`, ` Feature Version: ${Swarm.Cluster.FeatureVersion ?? 1}`]
      : []),
    ...(Swarm.Managers === undefined ? [] : [` Managers: ${Swarm.Managers}`, ` Nodes: ${Swarm.Nodes}`]),
    ...(Swarm.NodeAddr ? [` Node Address: ${Swarm.NodeAddr}`] : []),
    ...managerLines(Swarm.RemoteManagers ?? []),
    ...(encryptsTraffic(Swarm.Cluster) ? [' Traffic Between Nodes: encrypted'] : []),
    ...entryAddressesOf(Swarm.Cluster).map((address) => ` Entry Address: ${address}`),
    ...routeLines(Swarm.Cluster?.Spec.Labels ?? {}),
    ...settingLines(Swarm.Cluster?.Spec.Labels ?? {}),
  ];
}

function routeLines(labels: Labels): string[] {
  const hasAcme = [acmeAgreedLabel, acmeDirectoryLabel, acmeEmailLabel].some((label) => label in labels);
  const lines = Object.entries({
    'ACME Directory': hasAcme ? acmeDirectoryOf(labels) : undefined,
    'ACME Terms Accepted': hasAcme ? String(agreedAcmeSettings(labels) !== undefined) : undefined,
    'ACME Email': labels[acmeEmailLabel],
    'DNS Hook Image': labels[dnsHookLabels.image],
    'DNS Hook Command': labels[dnsHookLabels.command],
    'DNS Hook Secret': labels[dnsHookLabels.secret],
    'DNS Alias': labels[dnsHookLabels.alias],
    'DNS Resolver': labels[dnsHookLabels.resolver],
    'DNS Wait': labels[dnsHookLabels.wait],
    'Trusted Proxies': labels[trustedProxiesLabel],
  }).flatMap(([heading, value]) => (value === undefined ? [] : [`  ${heading}: ${value}`]));
  return lines.length > 0 ? [' Routes:', ...lines] : [];
}

/** Lists the settings of `swarm update` that have no line of their own. */
function settingLines(labels: Labels): string[] {
  const shown = [encryptLabel, entryAddressLabel, trustedProxiesLabel];
  const lines = Object.entries(labels)
    .filter(([label]) => /^shoal\.(?!acme\.)/.test(label) && !shown.includes(label))
    .map(([label, value]) => `  ${label}=${value}`);
  return lines.length > 0 ? [' Settings:', ...lines.sort()] : [];
}

function managerLines(managers: readonly { Addr: string }[]): string[] {
  return managers.length === 0
    ? []
    : [' Manager Addresses:', ...managers.map(({ Addr }) => `  ${Addr}`).sort()];
}
