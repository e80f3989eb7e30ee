/** Decides which test files a run includes, and in which order they start. */
import { isQuick } from '../quick/selection.ts';
import type { Job } from './queue.ts';
import { sourcePath } from './report.ts';
import { type TestFile, testFiles } from './test-files.ts';

export interface Selection {
  /** The stages that the command line names. */
  readonly stages: readonly string[];
  /** Substrings of the paths to run. An empty list selects all files. */
  readonly only: readonly string[];
  readonly all: boolean;
  /** Whether to run the files that are too long for CI, instead of the others. */
  readonly campaigns: boolean;
}

/** Whether this is the run of `npm test` without arguments. */
export function isShort({ stages, only, all, campaigns }: Selection): boolean {
  return !all && !campaigns && stages.length === 0 && only.length === 0;
}

/** Returns a test file's short name, such as `lab/nodes/failover` for `dist/test/lab/nodes/failover.test.js`. */
export function shortName(path: string): string {
  return path.replace(/^dist\/test\//, '').replace(/\.test\.js$/, '');
}

const listed = (path: string): TestFile | undefined => testFiles[shortName(path)];
export const isLab = (path: string) => /^(lab|conformance\/clients)\//.test(shortName(path));
const isSimulation = (path: string) => shortName(path).startsWith('simulation/');
export const expectedSeconds = (path: string) =>
  listed(path)?.seconds ?? (isLab(path) ? 30 : isQuick(shortName(path)) ? 1 : 2);

export function hasCampaign(file: TestFile | undefined): boolean {
  return Boolean(file?.isCampaign ?? file?.campaignTests);
}

/** The value for `only` that selects the files with limits of speed. */
export const filesWithSpeedLimits = Object.keys(testFiles)
  .filter((name) => testFiles[name]!.hasSpeedLimits)
  .map((name) => `test/${name}.test`);

interface Stage extends Pick<Job, 'timeoutMs' | 'environment'> {
  readonly includes: (path: string) => boolean;
  readonly isInShortRun: (file: TestFile | undefined) => boolean;
}

const stages: Readonly<Record<string, Stage>> = {
  unit: {
    includes: (path) => !isLab(path) && !isSimulation(path),
    isInShortRun: (file) => !file?.isLong,
    timeoutMs: 60_000,
  },
  simulation: { includes: isSimulation, isInShortRun: (file) => !file?.isLong, timeoutMs: 600_000 },
  lab: { includes: isLab, isInShortRun: (file) => file?.feature !== undefined, timeoutMs: 300_000 },
  'installed-engine': {
    includes: (path) => listed(path)?.hasTwoEngines ?? false,
    isInShortRun: () => false,
    timeoutMs: 300_000,
    environment: { LAB_ENGINE_BIN: '' },
  },
};

/** A background file may have to wait for nearly all other files of a run. */
const inBackground = { isBackground: true, timeoutMs: 4_800_000 };

/** A simulation counts as hung after this multiple of its listed time, counted as CPU time. That leaves room for a slow machine. */
const hungFactor = 6;

export const fileStages: readonly string[] = Object.keys(stages);

/**
 * Returns the jobs of a run. Files without a lab start first, because they find most mistakes sooner. Within both
 * groups the longest file starts first, so that no core is idle at the end.
 */
export function selectJobs(paths: readonly string[], selection: Selection): Job[] {
  const { only, campaigns } = selection;
  const asked = paths.filter((path) => {
    if (only.length > 0) return only.some((part) => path.includes(part));
    return campaigns ? hasCampaign(listed(path)) : !listed(path)?.isCampaign;
  });
  const isWhole = campaigns || only.length > 0;
  return Object.entries(stages)
    .filter(([name]) => selection.stages.length === 0 || selection.stages.includes(name))
    .flatMap(([stage, { includes, isInShortRun, ...settings }]) =>
      asked
        .filter((path) => includes(path) && (!isShort(selection) || isInShortRun(listed(path))))
        .map((path): Job => {
          const name = settings.environment ? `${sourcePath(path)} (${stage})` : sourcePath(path);
          const needsQuiet = listed(path)?.needsQuiet ?? false;
          const leftOut = (!isWhole && listed(path)?.campaignTests) || [];
          const job = {
            path,
            name,
            needsQuiet,
            needsKernel: listed(path)?.needsKernel ?? false,
            isExtra: !isWhole && Boolean(listed(path)?.isExtra),
            mostlyWaits: listed(path)?.mostlyWaits ?? false,
            leftOut,
            isQuick: isQuick(shortName(path)),
            mayBeRepeated: isLab(path) && !listed(path)?.hasFreshSeed,
            command: `npm test -- ${stage} --all --only=test/${shortName(path)}.test`,
            ...settings,
          };
          const cpuLimitMs = hungFactor * expectedSeconds(path) * 1_000;
          return listed(path)?.isBackground ? { ...job, ...inBackground, cpuLimitMs } : job;
        }),
    )
    .sort(
      (a, b) =>
        Number(isLab(a.path)) - Number(isLab(b.path)) || expectedSeconds(b.path) - expectedSeconds(a.path),
    );
}
