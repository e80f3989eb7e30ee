/** Which files a run has: those that the command line names, all of them, or for `npm test` alone those of the short run. */
import { labFiles } from './lab-files.ts';

/**
 * Unit tests that take a minute and more, by their path from `test`, without `.test.ts`: the short run goes without them. What they
 * are about is in the lab as well, or is about clocks and kills that few changes touch.
 */
export const longUnitFiles: readonly string[] = [
  'agent/network/data-plane',
  'cli/clusters/clocks',
  'cli/clusters/cluster',
  'cli/clusters/leaving',
  'manager/raft/killed-leader',
];

export interface Selection {
  /** Names of stages; all but those on demand when empty. */
  readonly stages: readonly string[];
  /** Parts of paths; all files when empty. */
  readonly only: readonly string[];
  /** Whether every file is asked for. */
  readonly all: boolean;
}

/** Whether nothing was named or asked for: then a run has what tells most in ten minutes. */
export function isShort({ stages, only, all }: Selection): boolean {
  return !all && stages.length === 0 && only.length === 0;
}

/** `dist/test/lab/failover.test.js` → `lab/nodes/failover`. */
export function nameOf(path: string): string {
  return path.replace(/^dist\/test\//, '').replace(/\.test\.js$/, '');
}

export function isLab(path: string): boolean {
  const name = nameOf(path);
  return name.startsWith('lab/') || name.startsWith('conformance/clients/');
}

/** Whether it must run when no other file does. */
export function needsQuiet(path: string): boolean {
  return labFiles[nameOf(path)]?.needsQuiet ?? false;
}

/** Whether it may run in addition to the files that keep the processors busy. */
export function mostlyWaits(path: string): boolean {
  return labFiles[nameOf(path)]?.mostlyWaits ?? false;
}

/** Whether it is run with the installed engine, too. */
export function hasTwoEngines(path: string): boolean {
  return labFiles[nameOf(path)]?.hasTwoEngines ?? false;
}

/** The files that are run, and how many a run with `--all` has besides. */
export function select(
  paths: readonly string[],
  selection: Selection,
): { chosen: string[]; leftOut: number } {
  const { only } = selection;
  const asked = paths.filter((path) => only.length === 0 || only.some((part) => path.includes(part)));
  const chosen = isShort(selection) ? asked.filter(isInShortRun) : asked;
  return { chosen, leftOut: asked.length - chosen.length };
}

function isInShortRun(path: string): boolean {
  const name = nameOf(path);
  return isLab(path) ? labFiles[name]?.feature !== undefined : !longUnitFiles.includes(name);
}
