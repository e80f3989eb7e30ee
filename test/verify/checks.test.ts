import assert from 'node:assert/strict';
import { filesBelow, read } from '../docs/repository.ts';
import { filesWithSpeedLimits } from '../workers/selection.ts';
import { type Check, checksOf, type Files, isWithin } from './checks.ts';
import { dueChecks } from './record.ts';
import { campaigns, table } from './table.ts';

describe('the table of checks', () => {
  const covered = [...new Set(table.flatMap(({ covers }) => covers))].filter((folder) => folder !== '.');
  let files: Files;
  let checks: Check[];

  before(() => {
    files = new Map(filesBelow('.').map((path) => [path, path.startsWith('test/') ? read(path) : '']));
    // This throws if a test file is in no row.
    checks = checksOf(files, []);
  });

  function dueAfterEditOf(path: string): string[] {
    const passes = new Map(
      checks.map(({ name, digest }) => [name, { digest, date: '', seconds: undefined }]),
    );
    const edited = new Map(files).set(path, `${files.get(path)} edited`);
    return dueChecks(checksOf(edited, []), passes).map(({ name }) => name);
  }

  it('has a row for each folder with code', () => {
    const code = [...files.keys()].filter(
      (path) => /\/.*\.(tsx?|sh|proto|ya?ml)$/.test(path) && !path.startsWith('.'),
    );
    const uncovered = code.filter((path) => !covered.some((folder) => isWithin(path, folder)));
    assert.deepEqual(uncovered, [], 'add their folders to test/verify/table.ts');
  });

  it('needs a row for a new folder of the lab, but none for a new file', () => {
    assert.throws(() => dueAfterEditOf('test/lab/new/new.test.ts'), /lab\/new\/new is in no row/);
    assert.ok(dueAfterEditOf('test/lab/power/new.test.ts').includes('lab/power/new'));
  });

  it('names only files and folders that exist, and each check once', () => {
    const named = [...covered, ...campaigns.map(([, program]) => `test/${program}.ts`)];
    assert.deepEqual(
      named.filter((folder) => ![...files.keys()].some((path) => isWithin(path, folder))),
      [],
    );
    assert.equal(new Set(checks.map(({ name }) => name)).size, checks.length);
  });

  it('has the campaigns of the manual', () => {
    const rows = read('docs/contributing/testing.md').matchAll(/^\| `campaign\/(\S+)` +\| `([^`]+)`/gm);
    assert.deepEqual(
      [...rows].map((row) => row.slice(1)),
      campaigns.map(([name, , , command]) => [name, command]),
    );
  });

  it('has a benchmark for each test file with a limit of speed', () => {
    const limited = [...files.keys()].filter(
      (path) => path.endsWith('.test.ts') && /\bspeedLimit\(/.test(files.get(path)!),
    );
    assert.deepEqual(
      limited.filter((path) => !filesWithSpeedLimits.some((part) => path.startsWith(part))),
      [],
    );
  });

  it('counts no file as a part of CI if CI leaves out one of its tests', () => {
    const isInCi = (name: string) => checks.find((check) => check.name === name)!.isInCi;
    assert.deepEqual(['lab/nodes/leaving', 'lab/routes/routes', 'lab/setup/traits'].map(isInCi), [
      true,
      false,
      false,
    ]);
  });

  it('makes only short checks due after an edit of the manual', () => {
    assert.deepEqual(dueAfterEditOf('docs/routes.md').sort(), [
      'checklist',
      'docs',
      'lint',
      'tested-sentences',
      'tidy',
      'verify',
    ]);
  });

  it('treats a README beside the code like the manual', () => {
    assert.deepEqual(dueAfterEditOf('manager/volumes/README.md'), dueAfterEditOf('docs/routes.md'));
  });

  for (const [path, shorter, longer, unaffected] of [
    ['agent/routes/new.ts', 'agent/routes', 'lab/routes/routes', 'lab/volumes/moves'],
    ['manager/volumes/new.ts', 'manager/volumes', 'campaign/replicated', 'agent/routes'],
    ['cli/setup/new.ts', 'cli/setup', 'lab/setup/traits', 'campaign/simulate'],
    ['manager/scheduler/new.ts', 'manager/scheduler', 'campaign/faults', 'workers'],
    ['test/lab/lab.sh', 'lab/nodes/leaving', 'campaign/operator', 'manager/scheduler'],
    ['test/lab/power/shop.ts', 'tidy', 'lab/power/replication', 'lab/nodes/leaving'],
  ] as const) {
    it(`runs ${shorter} and later ${longer} after an edit of ${path}, but not ${unaffected}`, () => {
      const watched: string[] = [shorter, longer, unaffected];
      assert.deepEqual(
        dueAfterEditOf(path).filter((name) => watched.includes(name)),
        [shorter, longer],
      );
    });
  }
});
