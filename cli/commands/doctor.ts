/** shoal doctor: finds problems in the cluster and shows how to fix them. */

import type { Command } from 'commander';
import { retryOnConflict } from '../../proto/api/conflict-retry.ts';
import type { Info, ListedNode } from '../../proto/api/docker.ts';
import type { ListedImage } from '../../proto/api/images.ts';
import type { Problem } from '../../proto/api/problems.ts';
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import { counted } from '../../proto/syntax/wording.ts';
import type { ApiClient } from '../client/api-client.ts';
import type { Context } from '../client/command-context.ts';
import { type Finding, findingText } from '../diagnosis/finding.ts';
import { examine, needsAttention, uncheckedNote } from '../diagnosis/findings.ts';
import { imageFindings } from '../diagnosis/image-findings.ts';
import { ownAddressFindings } from '../diagnosis/machine-findings.ts';
import { parseChoice } from '../flags/value-parsers.ts';
import { print, printExact, printNote } from '../output/output.ts';

const fixWaitMs = 20_000;
const fixPollMs = 1_000;
/** By then, the cluster has marked a dead manager as down. */
const justLostMs = 30_000;

interface Report {
  readonly findings: readonly Finding[];
  /** Describes what was checked. `note` says what could not be checked. */
  readonly scope: string;
  readonly note: string | undefined;
}

export function addDoctor(program: Command, context: Context): void {
  program
    .command('doctor')
    .description('find problems and show how to fix them; exits with status 1 if there are any')
    .option('--fix', 'renew overdue certificates, and remove unused untagged images from full disks')
    .option('--format <format>', 'output format: json')
    .action(async ({ fix, format }: { fix?: boolean; format?: string }) => {
      if (format !== undefined) parseChoice(format, '--format', ['json'] as const);
      const client = context.client();
      const first = await reportOf(client, [], () => client.hasSwitchedWithin(justLostMs));
      const { findings, scope, note } = fix ? await repair(context, first) : first;
      if (findings.some(needsAttention)) process.exitCode = 1;
      if (format) printExact(JSON.stringify(findings, undefined, 2));
      else {
        if (findings.every((one) => one.note)) print(`nothing found ${scope}`);
        for (const one of findings) print(findingText(one, context.clock.now()));
      }
      if (note) printNote(note);
    });
}

/** `ignoredIds` name the problems that the caller expects. */
export async function reportOf(
  client: ApiClient,
  ignoredIds: readonly string[] = [],
  hasLostManager = () => false,
): Promise<Report> {
  const info = client.get<Info>('/info').catch(() => undefined);
  try {
    return await clusterReportOf(client, info, ignoredIds, hasLostManager);
  } catch (error) {
    // A manager whose address has changed receives nothing from the leader, so it can check only its own address.
    const findings = ownAddressFindings([], (await info)?.Swarm);
    if (findings.length === 0) throw error;
    return { findings, scope: 'on this node', note: `the cluster was not checked: ${messageOf(error)}` };
  }
}

async function clusterReportOf(
  client: ApiClient,
  asked: Promise<Info | undefined>,
  ignoredIds: readonly string[],
  hasLostManager: () => boolean,
): Promise<Report> {
  const nodes = await client.get<ListedNode[]>('/nodes');
  // The checks would wait 15 s for a dead manager that is not yet marked as down. They are still needed if only a port is closed.
  const dying =
    hasLostManager() &&
    nodes.find(
      ({ ManagerStatus, Status }) => ManagerStatus?.Reachability === 'unreachable' && Status.State !== 'down',
    );
  const [services, checks, images, info] = await Promise.all([
    client.get<Service[]>('/services'),
    dying
      ? `${nodeName(dying)} has just stopped answering. Try again in 30 s`
      : client.get<HostChecks>('/swarm/checks').catch(messageOf),
    client.get<ListedImage[]>('/swarm/images', { copies: 'true' }),
    asked,
  ]);
  // Fetch the problems after the host checks, which can take a while.
  const problems = (await client.get<Problem[]>('/swarm/problems')).filter(
    ({ ID }) => !ignoredIds.includes(ID),
  );
  return {
    findings: [
      ...ownAddressFindings(nodes, info?.Swarm),
      ...examine(problems, nodes, checks),
      ...imageFindings(images),
    ],
    scope: `on ${counted(nodes.length, 'node')} and in ${counted(services.length, 'service')}`,
    note: uncheckedNote(nodes),
  };
}

function pathOf({ nodeId, action }: NonNullable<Finding['fix']>): string {
  return `/nodes/${nodeId}/${action}`;
}

/** Applies the safe fixes, and reports the remaining problems. */
async function repair(context: Context, before: Report): Promise<Report> {
  if (!before.findings.some(({ fix }) => fix)) {
    if (before.findings.some(({ note }) => !note))
      printNote('none of these problems is safe to fix automatically');
    return before;
  }
  const { clock } = context;
  const client = context.client();
  // Nodes take a few seconds to renew a certificate or to report freed disk space.
  const awaited = new Set<string>();
  for (const { where, fix } of before.findings) {
    if (!fix) continue;
    const path = pathOf(fix);
    try {
      if (fix.action === 'prune-images') {
        const { Removed } = await client.post<{ Removed: number }>(path, undefined);
        if (Removed > 0) awaited.add(path);
        printNote(`${where}: unused untagged images removed: ${Removed}`);
      } else {
        await retryOnConflict(() => client.post(path, undefined));
        awaited.add(path);
        printNote(`${where}: renewing its certificate`);
      }
    } catch (error) {
      printNote(`${where}: not fixed: ${messageOf(error)}`);
    }
  }
  const endMs = clock.monotonicMs() + fixWaitMs;
  for (;;) {
    if (awaited.size > 0) await delay(clock, fixPollMs);
    const after = await reportOf(client);
    // After a fix, a node reconnects and briefly can't be checked. That causes new findings, so wait until they disappear.
    const isNew = ({ where, kind }: Finding) =>
      awaited.size > 0 && !before.findings.some((one) => one.where === where && one.kind === kind);
    const isWaiting = after.findings.some((one) => (one.fix && awaited.has(pathOf(one.fix))) || isNew(one));
    if (!isWaiting || clock.monotonicMs() > endMs) return after;
  }
}
