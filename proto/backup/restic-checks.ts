/** Finds damage in a repository, and removes the damaged data so that a backup can save it again. */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isS3Target } from '../options/backup-options.ts';
import { isShoalError, ShoalError } from '../runtime/errors.ts';
import type { ProgramResult } from '../runtime/run-program.ts';
import { andMore } from '../syntax/wording.ts';
import { runLocking } from './restic-locks.ts';
import { type CallOptions, type ResticProgram, wrongContent } from './restic-program.ts';

const verdict = /^Fatal: (repository contains errors|LoadIndex returned errors)/m;
/** Matches restic's message about a damaged pack file. The first alternative is the wording of restic 0.14. */
const damagedPack = /^(?:Pack ID does not match, want|pack) ([\da-f]{64})(?:,| contains \d+ errors)/;
/** Matches restic's findings but not its advice, because following that advice would not back up the lost data again. */
const finding = /^(error|pack [\da-f]{8}|Pack ID)/;
const missingData =
  /not found in repository|^Load\(<data\/.*(no such file|key does not exist|file is too short)/;
/** Matches a failed attempt to read a file. restic 0.14 reports only the attempts that it repeats. */
const failedRead =
  /^Load\(<(?<file>(?:data|index|snapshot)\/(?<id>[\da-f]{8})[\da-f]*)>.*?\) (?:(?<isLast>failed)|returned error, retrying after \S+): (?<answer>.*)/;
/** Matches a pack file that the target's own list shows to be missing or truncated. */
const lostPack = /^pack ([\da-f]{8})[\da-f]*: (?:does not exist|unexpected file size)/;
/** Fewer than the ten retries of restic 0.14, which then skips the file without a message. */
const readAttempts = 7;

export interface Damage {
  readonly reason: string;
  /** The pack files whose content is damaged. */
  readonly packs: readonly string[];
}

/**
 * restic treats a file that it can't download as damaged, and its repairs drop such a file. So this stops restic, and throws an error with
 * the target's answer.
 */
function runReading(
  program: ResticProgram,
  args: readonly string[],
  options: CallOptions = {},
): Promise<ProgramResult> {
  const unread = new AbortController();
  const failures = new Map<string, number>();
  const lost = new Set<string>();
  const onErrorLine = (line: string): void => {
    options.onErrorLine?.(line);
    const pack = lostPack.exec(line)?.[1];
    if (pack) lost.add(pack);
    const { file, id = '', isLast, answer = '' } = failedRead.exec(line)?.groups ?? {};
    if (!file || lost.has(id) || showsDamage(program, line)) return;
    const count = (failures.get(file) ?? 0) + 1;
    failures.set(file, count);
    if (!isLast && count < readAttempts) return;
    const reason = program.reasonOf({ status: 1, stderr: answer });
    const suspect = isS3Target(program.location)
      ? "the keys and the provider's download cap"
      : 'the disk or share';
    const message = `restic could not read the file ${file}… in ${program.location}: ${reason}. Check ${suspect}, and then try again`;
    unread.abort(new ShoalError('failed-precondition', message, { details: { unread: file } }));
  };
  const { signal: cancelled } = program.options;
  const signal = cancelled ? AbortSignal.any([cancelled, unread.signal]) : unread.signal;
  return runLocking(program, args, { ...options, signal, onErrorLine });
}

/** Checks the repository's structure, and reads the `subset` of its data, such as 2/7. Throws when the check can't run. */
export async function findDamage(
  program: ResticProgram,
  subset = '1/1',
  locks = true,
): Promise<Damage | undefined> {
  const packs = new Set<string>();
  let first: string | undefined;
  const args = ['check', '--quiet', `--read-data-subset=${subset}`, ...(locks ? [] : ['--no-lock'])];
  const result = await runReading(program, args, {
    onErrorLine(line) {
      const pack = damagedPack.exec(line)?.[1];
      if (pack) packs.add(pack);
      if (finding.test(line)) first ??= line.replace(/:$/, '');
    },
  });
  if (result.status === 0) return undefined;
  if (!verdict.test(result.stderr)) throw program.failureOf(result);
  const [pack] = packs;
  const reason = pack
    ? `the content of the file ${pathOfPack(pack)}${andMore(packs.size - 1)} has changed`
    : program.reasonOf({ ...result, stderr: first ?? result.stderr });
  return { reason, packs: [...packs] };
}

/** Whether a restore's error line indicates damage. For a remote target, an early end of file may just be a lost connection. */
export function showsDamage(program: ResticProgram, line: string): boolean {
  if (wrongContent.test(line) || missingData.test(line)) return true;
  return !isS3Target(program.location) && /^Load\(<data\/.*EOF$/.test(line);
}

/** Removes damaged data from the index, so that the next backup doesn't refer to the damaged data again. */
export async function removeDamagedData(program: ResticProgram): Promise<void> {
  const rebuildIndex = async (...flags: string[]) =>
    program.outputOf(await runReading(program, ['rebuild-index', '--quiet', ...flags]));
  // restic may change the index before it can be stopped, so a check first shows that the target allows downloads.
  if (!(await mayBeDamaged(program))) return;
  await rebuildIndex('--read-all-packs');
  const { packs = [] } = (await findDamage(program)) ?? {};
  if (packs.length === 0 || (await salvage(program, packs))) return;
  const paths = packs.map(pathOfPack);
  if (isS3Target(program.location)) {
    const message = `this release of restic can't remove damaged files from S3. Install restic 0.17 or newer, or delete these objects in ${program.location}, and then repair again: ${paths.join(', ')}`;
    throw new ShoalError('failed-precondition', message);
  }
  program.outputOf(await program.shell('cd "$0" && mkdir -p damaged && mv -- "$@" damaged', ...paths));
  await rebuildIndex();
}

/** Some damage ends a check before its verdict. */
function mayBeDamaged(program: ResticProgram): Promise<boolean> {
  return findDamage(program).then(
    (damage) => damage !== undefined,
    (error: unknown) => (isShoalError(error) && error.details.unread ? Promise.reject(error) : true),
  );
}

/**
 * Keeps the intact data of the damaged pack files, and deletes those files. Resolves with false for restic before 0.17, which
 * can't do that.
 */
async function salvage(program: ResticProgram, packs: readonly string[]): Promise<boolean> {
  // Use a temporary directory, because restic leaves copies of the pack files in its working directory.
  const directory = await mkdtemp(join(tmpdir(), 'shoal-repair-'));
  try {
    const result = await runReading(program, ['repair', 'packs', ...packs], { directory });
    if (/unknown command|experimental/.test(result.stderr) || result.stdout.includes('Available Commands'))
      return false;
    program.outputOf(result);
    return true;
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

function pathOfPack(id: string): string {
  return `data/${id.slice(0, 2)}/${id}`;
}
