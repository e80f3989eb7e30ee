/** shoal doctor: finds problems in the cluster and shows how to fix them. */

import type { Command } from 'commander';
import { retryOnConflict } from '../../proto/api/conflict-retry.ts';
import type { Info, ListedNode } from '../../proto/api/docker.ts';
import type { Diagnosis, Problem } from '../../proto/api/problems.ts';
import { hasRegistered, nodeName, runsShoald } from '../../proto/objects/node.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { doctorCommand, readOnly } from '../../proto/problems/remedies.ts';
import { isUpgraded } from '../../proto/rpc/upgraded.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { delay, poll } from '../../proto/runtime/runtime.ts';
import { counted, shortList } from '../../proto/syntax/wording.ts';
import type { ApiClient } from '../client/api-client.ts';
import type { Context } from '../client/command-context.ts';
import { waitingFor } from '../client/waiting-line.ts';
import { type Finding, finding, findingOf, findingText, needsAttention } from '../diagnosis/finding.ts';
import { parseChoice } from '../flags/value-parsers.ts';
import { print, printExact, printNote } from '../output/output.ts';
import { UsageError } from '../usage-error.ts';

const fixWaitMs = 20_000;
const fixPollMs = 1_000;
/** By then, the cluster has marked a dead manager as down. */
const justLostMs = 30_000;

export interface Report {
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
      const { findings, scope, note } = await examine(context, fix).catch((error) => {
        // An empty list would say that all is well.
        if (format && !(error instanceof UsageError)) printJson([failureFinding(error)]);
        throw error;
      });
      if (findings.some(needsAttention)) process.exitCode = 1;
      if (format) printJson(findings);
      else {
        if (findings.every((one) => one.note)) print(`nothing found ${scope}`);
        for (const one of findings) print(findingText(one, context.clock.now()));
      }
      if (note) printNote(note);
    });
}

function printJson(findings: readonly Finding[]): void {
  printExact(JSON.stringify(findings, undefined, 2));
}

async function examine(context: Context, shouldFix = false): Promise<Report> {
  const client = context.client();
  const report = await reportOf(client, [], () => client.hasSwitchedWithin(justLostMs));
  return shouldFix ? repair(context, report) : report;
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
    const findings = ownAddressFindings([], await info);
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
  const [services, { Problems, Failure }, info] = await Promise.all([
    client.get<Service[]>('/services'),
    diagnosisOf(client, dying ? `${nodeName(dying)} has just stopped answering` : undefined),
    asked,
  ]);
  const findings = [
    ...ownAddressFindings(nodes, info),
    ...Problems.filter(({ ID }) => !ignoredIds.includes(ID)).map(findingOf),
    ...(Failure ? [uncheckedFinding(Failure)] : []),
  ];
  const stock = nodes.filter((node) => hasRegistered(node) && !runsShoald(node)).map(nodeName);
  return {
    findings: [...findings.filter(({ note }) => !note), ...findings.filter(({ note }) => note)],
    scope: `on ${counted(nodes.length, 'node')} and in ${counted(services.length, 'service')}`,
    note: stock[0] && `UDP ports, clocks and disks are not checked on stock engines: ${shortList(stock)}`,
  };
}

/** Has the hosts be checked, unless there is a reason against it. */
async function diagnosisOf(client: ApiClient, whyNoCheck: string | undefined): Promise<Diagnosis> {
  const release = await client.requireShoal();
  if (!isUpgraded(release))
    return {
      Problems: await client.get<Problem[]>('/swarm/problems'),
      Failure: `this manager runs Shoal ${release}; until it is upgraded, use the client on its host`,
    };
  if (!whyNoCheck) return waitingFor('the checks of the hosts', client.get<Diagnosis>('/swarm/diagnosis'));
  return { ...(await client.get<Diagnosis>('/swarm/diagnosis', { stored: 'true' })), Failure: whyNoCheck };
}

function uncheckedFinding(reason: string): Finding {
  const what = `ports, clocks, disks and certificates could not be checked: ${reason}`;
  const again = readOnly('to try again in a moment', doctorCommand);
  return { ...finding('cluster', what, again), kind: 'unchecked' };
}

function failureFinding(error: unknown): Finding {
  const again = readOnly('when that is solved, to try again', doctorCommand);
  const what = `the cluster was not checked: ${messageOf(error)}`;
  return { ...finding('cluster', what, again), kind: 'unchecked' };
}

/** A daemon that has lost its cluster says whether its host lacks the advertised address. That explains most other findings. */
function ownAddressFindings(nodes: readonly ListedNode[], info: Info | undefined): Finding[] {
  const { NodeID, AddressProblem } = info?.Swarm ?? {};
  if (!AddressProblem) return [];
  const node = nodes.find(({ ID }) => ID === NodeID);
  const advice = AddressProblem.Remedies.map((Text) => ({ Text }));
  return [finding(node ? nodeName(node) : 'this node', AddressProblem.Cause, ...advice)];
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
  // After a fix, a node reconnects and briefly can't be checked. That causes new findings, so wait until they disappear.
  const isNew = ({ where, kind }: Finding) =>
    !before.findings.some((earlier) => earlier.where === where && earlier.kind === kind);
  const isPending = (found: Finding) => isNew(found) || (found.fix && awaited.has(pathOf(found.fix)));
  if (awaited.size > 0) await delay(clock, fixPollMs);
  return poll(
    { clock, everyMs: fixPollMs, timeoutMs: fixWaitMs },
    () => reportOf(client),
    ({ findings }) => awaited.size === 0 || !findings.some(isPending),
  );
}
