/** Compares the client's files with the volumes that replace them, and sends the edits. The decisions are in cli/compose/project-mounts/edits.ts. */
import { stat } from 'node:fs/promises';
import { resolve } from 'node:path';
import { ignoring, isShoalError, ShoalError } from '../../../../proto/runtime/errors.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import type { Comparison, ComparisonResult, SentState } from '../../../../proto/volumes/sent-files.ts';
import type { Context } from '../../../client/command-context.ts';
import {
  describeVerdict,
  type EditFacts,
  judgeEdits,
  type Verdict,
} from '../../../compose/project-mounts/edits.ts';
import { normalized } from '../../../compose/project-mounts/sources.ts';
import type { CopiedPath } from '../../../compose/project-mounts/survey.ts';
import { UsageError } from '../../../usage-error.ts';
import { printWarnings } from '../../service/service-edit.ts';
import { getVolume, volumePath } from '../../volume/volume-requests.ts';
import { type ImportFlags, recordSent, sendPath } from './imports.ts';
import { LocalVersion } from './local-paths.ts';

export interface EditFlags extends ImportFlags {
  readonly useLocal?: readonly string[];
  readonly useCluster?: readonly string[];
  /** False when deployed services must stay as they are. */
  readonly recreate: boolean;
}

/** What a deploy does with a path. `overwrite` and `keep` are the user's choices. */
export interface Edit {
  readonly path: CopiedPath;
  readonly step: Verdict | 'overwrite' | 'keep';
  readonly local?: LocalVersion | undefined;
}

/** Changes nothing. Throws if both sides have changed a path, and the flags don't choose one. */
export async function planEdits(
  context: Context,
  paths: readonly CopiedPath[],
  flags: EditFlags,
): Promise<Edit[]> {
  // Sending stops the services that mount the volume.
  const postponed = flags.recreate ? [] : paths.filter(({ isMounted }) => isMounted);
  await warnOfEdits(context, postponed);
  const overwritten = chosenPaths(paths, '--use-local', flags.useLocal);
  const kept = chosenPaths(paths, '--use-cluster', flags.useCluster);
  const edits: Edit[] = [];
  for (const path of paths.filter((path) => !postponed.includes(path))) {
    if (overwritten.includes(path) && kept.includes(path))
      throw new UsageError(`${path.source.relative}: choose either --use-local or --use-cluster`);
    const step = overwritten.includes(path) ? 'overwrite' : kept.includes(path) && 'keep';
    edits.push(step ? { path, step } : await examine(context, path));
  }
  const conflicts = edits.filter(({ step }) => step === 'conflict');
  if (conflicts.length > 0) throw new ShoalError('failed-precondition', conflicts.flatMap(noteOf).join('\n'));
  const sent = edits.find(isSent);
  if (sent && flags.planVersion)
    throw new ShoalError(
      'conflict',
      `${sent.path.source.relative} has changed, and a plan doesn’t cover the data of volumes: deploy without --plan-version`,
    );
  printWarnings(edits.flatMap(noteOf));
  return edits;
}

export function isSent({ step }: Edit): boolean {
  return step === 'send' || step === 'overwrite';
}

export async function applyEdits(context: Context, edits: readonly Edit[]): Promise<void> {
  for (const { path, step, local } of edits) {
    if (step === 'record') await recordSent(context, path.volume, { Version: await local!.read() });
    if (step !== 'keep' && !isSent({ path, step })) continue;
    await requireRecord(context, path.volume);
    if (step === 'keep') {
      await context.client().post(`${volumePath(path.volume)}/sent`, {});
      continue;
    }
    const ifUnwritten = step === 'send' ? path.mountPoints : undefined;
    const isFromScratch = step === 'overwrite' && !path.fileName;
    const owner = isFromScratch ? path.owner : await keptOwner(context, path);
    await sendPath(context, path, { force: true, owner, ifUnwritten });
  }
}

/** The container's user must still be able to write, also if another user sends the files. With the same owner at the top, each file keeps its own. */
async function keptOwner(context: Context, path: CopiedPath): Promise<string | undefined> {
  const { Owner = path.owner } = await compare(context, path, []);
  const { uid, gid } = await stat(path.source.path);
  return !path.fileName && Owner === `${uid}:${gid}` ? undefined : Owner;
}

/** For commands that send nothing. They work even if the files can't be compared now. */
export async function warnOfEdits(context: Context, paths: readonly CopiedPath[]): Promise<void> {
  for (const path of paths) {
    const edit = await examine(context, path).catch((error: unknown) => {
      if (!isShoalError(error)) throw error;
    });
    if (edit?.step === 'send' || edit?.step === 'conflict')
      printWarnings([
        `${path.source.relative} has changed, but the containers get it only with: ${shoal} compose up -d`,
      ]);
  }
}

function noteOf({ path, step }: Edit): string[] {
  if (step === 'keep')
    return [`${path.source.relative} is no longer sent: volume ${path.volume} keeps its data`];
  return [describeVerdict(step === 'overwrite' ? 'send' : step, path) ?? []].flat();
}

/** A name is a path as the compose file has it, or as the shell sees it. */
function chosenPaths(
  paths: readonly CopiedPath[],
  flag: string,
  names: readonly string[] = [],
): CopiedPath[] {
  return names.map((name) => {
    const found =
      paths.find(({ source }) => [name, `./${name}`].includes(source.relative)) ??
      paths.find(({ source }) => source.path === normalized(resolve(name)));
    if (found) return found;
    const choices = paths.map(({ source }) => source.relative).join(', ');
    throw new UsageError(
      `${flag} "${name}": name a mounted path that has data both on this machine and in a volume. This deploy has ${choices || 'none'}`,
    );
  });
}

async function examine(context: Context, path: CopiedPath): Promise<Edit> {
  const sent = await context
    .client()
    .get<SentState>(`${volumePath(path.volume)}/sent`)
    .catch(ignoring('not-found'));
  if (sent?.IsKept) return { path, step: 'unchanged' };
  if (!sent?.Versions.length && !sent?.ImportedAt) return { path, step: 'unrelated' };
  try {
    const local = await LocalVersion.of(path.source.path);
    const { checkout, changedAtMs, listing } = local;
    let facts: EditFacts = { sent, checkout, changedAtMs, listing, isFirstCheckout: path.isFirstCheckout };
    for (;;) {
      const step = judgeEdits(facts);
      if (step === 'needs-digest') facts = { ...facts, digest: (await local.read()).Digest };
      else if (step === 'needs-comparison')
        facts = { ...facts, cluster: await clusterSide(context, path, facts) };
      else return { path, step, local };
    }
  } catch (error) {
    // Files that the user can't read are a program's data, such as a database that has run on this machine.
    if (isShoalError(error, 'permission-denied')) return { path, step: 'unrelated' };
    throw error;
  }
}

async function clusterSide(context: Context, path: CopiedPath, { sent, digest }: EditFacts) {
  const last = sent.Versions.slice(-1).map(({ Digest }) => Digest);
  // Only a write creates a volume without a record.
  if (!(await getVolume(context.client(), path.volume)).ID) return 'written';
  const { Digest } = await compare(context, path, [digest!, ...last]);
  if (Digest === undefined) return 'written';
  return Digest === digest ? 'local' : 'sent';
}

async function compare(context: Context, { source, volume, mountPoints }: CopiedPath, Digests: string[]) {
  const body: Comparison = { Digests, MountPoints: mountPoints };
  return context
    .client()
    .post<ComparisonResult>(`${volumePath(volume)}/compare`, body)
    .catch((cause: unknown) => {
      if (!isShoalError(cause)) throw cause;
      const message = `${source.relative} may have changed, but can’t be compared with volume ${volume} (${cause.message}). Try again when its node is up and upgraded, or name only the services that don’t mount it`;
      throw new ShoalError(cause.code, message, { cause });
    });
}

/** A file that a task wrote as its project was taken down has a volume, but no record yet. */
async function requireRecord(context: Context, volume: string): Promise<void> {
  const { ID, Copies } = await getVolume(context.client(), volume);
  if (!ID) await context.client().post(`${volumePath(volume)}/assign`, { Node: Copies[0]?.NodeID });
}
