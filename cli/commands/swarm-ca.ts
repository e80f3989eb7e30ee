/** shoal swarm ca: prints or rotates the cluster's root certificate. */
import type { Command } from 'commander';
import { nodeName } from '../../proto/objects/node.ts';
import type { Cluster, ClusterNode } from '../../proto/objects/objects.ts';
import { poll } from '../../proto/runtime/runtime.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { type Context, type WaitFlags, waitOptions } from '../client/command-context.ts';
import { parseDuration } from '../flags/value-parsers.ts';
import { print, printNote } from '../output/output.ts';
import { refuseFlags, UsageError } from '../usage-error.ts';
import { updateSwarm } from './swarm-spec.ts';

export function addCa(swarm: Command, context: Context): void {
  const command = waitOptions(swarm.command('ca'), 'the root rotation to converge')
    .description("print or rotate the cluster's root certificate")
    .option('--rotate', 'create a new root certificate; every node gets a new certificate')
    .option('--cert-expiry <duration>', 'validity period for node certificates (with --rotate)')
    .action(async (flags: CaFlags) => {
      if (!flags.rotate && (flags.certExpiry !== undefined || flags.detach || flags.quiet))
        throw new UsageError('--cert-expiry, --detach and --quiet need --rotate');
      if (flags.rotate) await rotateRoot(context, flags);
      if (!flags.detach) print((await context.client().get<Cluster>('/swarm')).TLSInfo.TrustRoot.trimEnd());
    });
  refuseFlags(command, ['--ca-cert <file>', '--ca-key <file>', '--external-ca <specification>']);
}

interface CaFlags extends WaitFlags {
  readonly rotate?: boolean;
  readonly certExpiry?: string;
}

async function rotateRoot(context: Context, flags: CaFlags): Promise<void> {
  const expiry = flags.certExpiry ? { NodeCertExpiry: parseDuration(flags.certExpiry, '--cert-expiry') } : {};
  await updateSwarm(context, (spec) => ({
    ...spec,
    CAConfig: { ...spec.CAConfig, ...expiry, ForceRotate: (spec.CAConfig.ForceRotate ?? 0) + 1 },
  }));
  if (flags.detach) return;
  await waitForRotation(context, flags.quiet ?? false);
  if (!flags.quiet)
    printNote(
      'Both join tokens have changed. Create a new backup, because an older one would bring back the old root.',
    );
}

const rotationPollMs = 300;

/** Waits until every node has a certificate from the new root, and prints how many nodes are done. */
async function waitForRotation(context: Context, quiet: boolean): Promise<void> {
  const client = context.client();
  let printed = '';
  await poll({ clock: context.clock, everyMs: rotationPollMs }, async () => {
    const cluster = await client.get<Cluster>('/swarm');
    const nodes = await client.get<ClusterNode[]>('/nodes');
    const behind = nodes.filter(
      ({ Description }) => Description.TLSInfo?.CertIssuerPublicKey !== cluster.TLSInfo.CertIssuerPublicKey,
    );
    const line = `rotated TLS certificates: ${nodes.length - behind.length}/${nodes.length} nodes`;
    if (!quiet && line !== printed) printNote(line);
    printed = line;
    if (!cluster.RootRotationInProgress) warnOfOldKeys(behind);
    return !cluster.RootRotationInProgress;
  });
}

function warnOfOldKeys(nodes: readonly ClusterNode[]): void {
  if (nodes.length === 0) return;
  printNote(
    `Warning: these nodes have no new certificate yet, and can still get one with their old keys: ${shortList(nodes.map(nodeName))}. If such a node was stolen, remove it with "${shoal} node rm --force NODE".`,
  );
}
