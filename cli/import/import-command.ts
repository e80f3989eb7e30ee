/** shoal import: creates the objects of a running Docker Swarm in this cluster, and lists those that it can't import. */
import { readFileSync } from 'node:fs';
import type { Command } from 'commander';
import type { ImportBody, ImportSummary } from '../../proto/api/stacks.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { ApiClient, enginePrefix } from '../client/api-client.ts';
import { type Context, collect } from '../client/command-context.ts';
import { print } from '../output/output.ts';
import { UsageError } from '../usage-error.ts';
import { planImport, sharedSubnets, summaryLines, type Untaken } from './import-plan.ts';
import { parseSource, readSwarm } from './swarm-reader.ts';

interface ImportFlags {
  from: string;
  fromCertPath?: string;
  secret?: string[];
  keepSubnets?: boolean;
  dryRun?: boolean;
}

export function addImportCommand(program: Command, context: Context): void {
  program
    .command('import')
    .description('import stacks, services, networks and configs from a running Docker Swarm')
    .requiredOption(
      '--from <host>',
      'Swarm manager to read from: ssh://USER@HOST, unix:///PATH or tcp://HOST:PORT',
    )
    .option(
      '--from-cert-path <folder>',
      'use TLS for tcp://, with ca.pem, cert.pem and key.pem from this directory',
    )
    .option(
      '--secret <name=file>',
      'file with a secret’s content, which cannot be read from Swarm; can be repeated',
      collect,
    )
    .option('--keep-subnets', 'keep the subnets of networks instead of assigning new ones')
    .option('--dry-run', 'show what would be imported, without changing anything')
    .action((flags: ImportFlags) => run(context, flags));
}

async function run(context: Context, flags: ImportFlags): Promise<void> {
  const source = await readSwarm(new ApiClient(parseSource(flags.from, flags.fromCertPath), enginePrefix));
  const client = context.client();
  const here = await client.get<{ Spec: { Name: string } }[]>('/secrets');
  const { body, untaken } = planImport(source, {
    secrets: new Map((flags.secret ?? []).map(readSecret)),
    secretsHere: new Set(here.map(({ Spec }) => Spec.Name)),
    keepSubnets: flags.keepSubnets ?? false,
  });
  const cluster = await client.get<Cluster>('/swarm');
  const networks = await client.get<typeof source.networks>('/networks');
  const used = networks.flatMap(({ Scope, IPAM }) => (Scope === 'swarm' ? (IPAM?.Config ?? []) : []));
  const shared = sharedSubnets(
    source,
    cluster.DefaultAddrPool,
    used.flatMap(({ Subnet }) => Subnet ?? []),
  );
  const DryRun = flags.dryRun ?? false;
  const summary = await client.post<ImportSummary>('/swarm/import', {
    ...body,
    DryRun,
  } satisfies ImportBody & { DryRun: boolean });
  for (const line of formatSummary(summary, shared ? [...untaken, shared] : untaken, DryRun)) print(line);
}

export function readSecret(given: string): [string, string] {
  const at = given.indexOf('=');
  if (at <= 0) throw new UsageError(`--secret "${given}": write NAME=FILE`);
  const path = given.slice(at + 1);
  try {
    return [given.slice(0, at), readFileSync(path).toString('base64')];
  } catch (error) {
    throw new UsageError(`--secret ${given.slice(0, at)}: ${messageOf(error)}`);
  }
}

export function formatSummary(
  summary: ImportSummary,
  untaken: readonly Untaken[],
  isDryRun: boolean,
): string[] {
  const { created, labelled } = summary;
  const counts = `${created.length} objects created, ${labelled.length} nodes labelled`;
  const done = isDryRun
    ? `Would be done in one step: ${counts}. Nothing was changed.`
    : `Done in one step: ${counts}.`;
  return [
    ...summaryLines(summary, untaken),
    created.length + labelled.length === 0 ? 'Nothing to do.' : done,
  ];
}
