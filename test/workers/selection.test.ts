import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { type Selection, selectJobs } from './selection.ts';
import { testFiles } from './test-files.ts';

const names = [
  'lab/new',
  'lab/networks/data-plane',
  'lab/services/rollout-load',
  'manager/manager',
  'cli/clusters/reboot',
];
const jobsFor = (selection: Partial<Selection>) =>
  selectJobs(
    [...names, 'lab/power/power-cuts'].map((name) => `dist/test/${name}.test.js`),
    { stages: [], only: [], all: false, campaigns: false, ...selection },
  );
const chosen = (selection: Partial<Selection>) =>
  jobsFor(selection).map(({ name }) => name.replace(/^test\/|\.test\.ts/g, ''));

describe('the selection of test files for a run', () => {
  it('without arguments, includes the short unit tests and the lab files for the main features', () => {
    assert.deepEqual(chosen({}), ['manager/manager', 'lab/networks/data-plane']);
  });

  it('includes all files with --all, with unit tests first and long files before short files', () => {
    const all = chosen({ all: true });
    assert.deepEqual(all.slice(0, 2), ['cli/clusters/reboot', 'manager/manager']);
    assert.equal(all.at(-1), 'lab/new');
    assert.deepEqual(all.sort(), [...names, 'lab/networks/data-plane (installed-engine)'].sort());
  });

  it('includes all files of a named stage, or the files that --only matches', () => {
    assert.deepEqual(chosen({ stages: ['unit'] }), ['cli/clusters/reboot', 'manager/manager']);
    assert.deepEqual(chosen({ stages: ['lab'], only: ['data-plane', 'new'] }), [
      'lab/networks/data-plane',
      'lab/new',
    ]);
  });

  it('includes a campaign only with --campaigns, or when --only names it', () => {
    assert.deepEqual(chosen({ campaigns: true }), ['lab/power/power-cuts', 'lab/services/rollout-load']);
    assert.deepEqual(chosen({ only: ['power'] }), ['lab/power/power-cuts']);
  });

  it('leaves out the long tests of a file, unless it runs as a campaign or --only names it', () => {
    const leftOut = (selection: Partial<Selection>) =>
      jobsFor(selection).flatMap((job) => job.leftOut ?? []).length;
    assert.deepEqual([{ all: true }, { campaigns: true }, { only: ['rollout'] }].map(leftOut), [1, 0, 0]);
  });

  it('repeats only lab files, and none with a fresh seed', () => {
    const only = ['lab/new', 'lab/setup/traits', 'manager/manager'];
    const paths = only.map((name) => `dist/test/${name}.test.js`);
    const jobs = selectJobs(paths, { stages: [], only, all: true, campaigns: false });
    assert.deepEqual(
      jobs.filter((job) => job.mayBeRepeated).map((job) => job.command),
      ['npm test -- lab --all --only=test/lab/new.test'],
    );
  });

  it('runs a file alone only if it needs a quiet machine', () => {
    const alone = jobsFor({ all: true }).filter(({ needsQuiet }) => needsQuiet);
    assert.deepEqual(
      alone.map(({ name }) => name),
      ['test/lab/services/rollout-load.test.ts'],
    );
  });
});

describe('the list of test files', () => {
  const files = Object.values(testFiles);

  it('names only files that exist', () => {
    const exists = (name: string) => existsSync(new URL(`../${name}.test.js`, import.meta.url));
    assert.deepEqual(
      Object.keys(testFiles).filter((name) => !exists(name)),
      [],
    );
  });

  it('never lets two files whose hosts have their own kernels run at once', () => {
    assert.ok(files.every(({ needsKernel, needsQuiet }) => needsQuiet || !needsKernel));
  });

  it('has one lab file for each main feature', () => {
    const features = files.flatMap(({ feature }) => feature ?? []);
    assert.equal(new Set(features).size, features.length);
    assert.ok(features.length >= 7);
  });

  it('leaves the main features to no extra file, and keeps the required lab files within 35 minutes in a row', () => {
    assert.ok(files.every(({ feature, isExtra }) => !feature || !isExtra));
    const required = Object.entries(testFiles)
      .filter(([name, { isCampaign, isExtra }]) => name.startsWith('lab/') && !isCampaign && !isExtra)
      .reduce((sum, [, { seconds }]) => sum + seconds, 0);
    assert.ok(required <= 35 * 60, `the required lab files take ${required} s; mark one with isExtra`);
  });

  it('runs at least three files with the installed engine', () => {
    assert.ok(files.filter(({ hasTwoEngines }) => hasTwoEngines).length >= 3);
  });

  it('has fresh seeds only in campaigns', () => {
    assert.ok(files.every(({ hasFreshSeed, isCampaign }) => isCampaign || !hasFreshSeed));
  });
});
