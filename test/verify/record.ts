/** The record of each check's last pass, and which checks are due. No I/O. */
import type { Check } from './checks.ts';

export const recordPath = 'test/verify/passes.txt';

export interface Pass {
  readonly digest: string;
  readonly date: string;
  /** Undefined if the check has passed only as a part of CI. */
  readonly seconds: number | undefined;
}

export function parseRecord(text: string): Map<string, Pass> {
  const lines = [...text.matchAll(/^(\S+) (\w+) ([\d-]+)(?: (\d+)s)?$/gm)];
  return new Map(
    lines.map(([, name, digest, date, seconds]) => [
      name!,
      { digest: digest!, date: date!, seconds: seconds ? Number(seconds) : undefined },
    ]),
  );
}

/** Leaves out the passes of checks that no longer exist. */
export function formatRecord(checks: readonly Check[], passes: ReadonlyMap<string, Pass>): string {
  const lines = [...passes]
    .filter(([name]) => checks.some((check) => check.name === name))
    .map(
      ([name, { digest, date, seconds }]) => `${name} ${digest} ${date}${seconds ? ` ${seconds}s` : ''}\n`,
    );
  return ['# The last pass of each check. Only `npm run verify` adds lines.\n', ...lines.sort()].join('');
}

/** Returns the checks that have not passed with the files that they cover now, the shortest first. */
export function dueChecks(checks: readonly Check[], passes: ReadonlyMap<string, Pass>): Check[] {
  return checks
    .filter(({ name, digest }) => passes.get(name)?.digest !== digest)
    .map((check) => ({ ...check, seconds: passes.get(check.name)?.seconds ?? check.seconds }))
    .sort((a, b) => a.seconds - b.seconds);
}
