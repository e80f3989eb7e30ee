/** Runs `npm run verify` and deploy/release.sh in a small git repository, in which one script stands in for npm and for CI. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { root } from '../docs/repository.ts';
import { recordPath } from '../verify/record.ts';

const ci = 'run';
const benchmark = 'npm run bench -- routes';
const packaging = ['npm run package', 'npm test -- lab --only=lab/packages/'];

describe('the checks before a release', () => {
  let parent: string;
  let clone: string;
  const kept = (path: string) => join(clone, '.git/shoal-release', path);
  const environment = () => ({
    PATH: `${join(parent, 'bin')}:${process.env.PATH}`,
    HOME: parent,
    CORPUS: parent,
    CALLS: join(parent, 'calls'),
  });
  const git = (...words: string[]) =>
    execFileSync('git', words, { cwd: clone, env: environment(), encoding: 'utf8' }).trim();

  function write(path: string, text: string): void {
    mkdirSync(dirname(join(clone, path)), { recursive: true });
    writeFileSync(join(clone, path), text);
  }

  function commit(version: string, heading = version): void {
    write('package.json', JSON.stringify({ version }));
    write('CHANGELOG.md', `## ${heading}\n`);
    git('add', '.');
    git('commit', '--quiet', '--allow-empty', '--message', version);
  }

  const release = (variables = {}) => run('deploy/release.sh', [], variables);
  const verify = (words: string[] = [], variables = {}) =>
    run(process.execPath, ['dist/test/verify.js', ...words], variables);
  const due = (): string[] => verify(['--list']).stdout.match(/\S+$/gm) ?? [];

  function run(program: string, words: string[], variables: object) {
    const env = { ...environment(), ...variables };
    writeFileSync(env.CALLS, '');
    const result = spawnSync(program, words, { cwd: clone, env, encoding: 'utf8' });
    return { ...result, calls: readFileSync(env.CALLS, 'utf8').split('\n').slice(0, -1) };
  }

  before(() => {
    parent = mkdtempSync(join(tmpdir(), 'shoal-release-'));
    clone = join(parent, 'a clone');
    writeFileSync(join(parent, '.gitconfig'), '[user]\nname = test\nemail = test@lab.test\n');
    cpSync(join(root, 'deploy/release.sh'), join(clone, 'deploy/release.sh'));
    for (const path of [join(parent, 'bin/npm'), join(clone, '.ci/run')])
      cpSync(join(root, 'test/deploy/release-stand-in.sh'), path);
    write('.gitignore', 'dist\n');
    write('dist/test/corpus.js', 'exports.corpus = process.env.CORPUS');
    write('dist/test/run.js', '');
    write('dist/test/verify.js', `import('${new URL('../verify.js', import.meta.url)}')`);
    write(recordPath, '');
    write('dist/test/bench/bench.js', 'console.log("routes")');
    git('init', '--quiet', '--initial-branch=main');
    commit('1.0.0');
    assert.equal(verify().status, 0);
    commit('1.0.0');
    git('branch', 'verified');
  });
  afterEach(() => {
    git('reset', '--hard', 'verified');
    git('clean', '-df');
    git('update-ref', '-d', 'refs/tags/v1.0.0');
  });
  after(() => rmSync(parent, { recursive: true }));

  function assertRefused(message: RegExp, variables = {}): void {
    const { status, stderr } = release(variables);
    assert.deepEqual([status, git('tag')], [1, '']);
    assert.match(stderr, message);
  }

  it('a release builds, installs, runs CI and tags, and publishes nothing', () => {
    const { status, stdout, stderr, calls } = release();
    assert.equal(status, 0, stderr);
    assert.deepEqual(calls, [...packaging, ci]);
    assert.equal(git('cat-file', '-t', 'v1.0.0'), 'tag');
    assert.equal(git('rev-parse', 'v1.0.0^{commit}'), git('rev-parse', 'HEAD'));
    const sums = readFileSync(kept('packages/SHA256SUMS'), 'utf8');
    assert.deepEqual(sums.match(/shoal\S+/g), ['shoal.tgz', 'shoal_amd64.deb', 'shoal_arm64.deb']);
    assert.ok(git('cat-file', 'tag', 'v1.0.0').endsWith(sums.trim()));
    assert.match(stdout, /git push origin HEAD v1.0.0\n +npm publish .*a\\ clone.*shoal.tgz\n/);
    assert.match(release().stderr, /v1.0.0 is already tagged/);
  });

  it('a release refuses a stale pass, until the checks that cover the change have passed again', () => {
    write('agent/routes/new.ts', '');
    commit('1.0.0');
    assertRefused(/bench\/routes.*no pass with the present files/s);
    const { calls } = verify();
    assert.deepEqual([calls.includes(benchmark), calls.includes('npm run mutants')], [true, false]);
    commit('1.0.0');
    assert.equal(release().status, 0);
  });

  it('a release refuses changed files, a missing corpus and a version without its section', () => {
    assertRefused(/the corpus is missing/, { CORPUS: join(parent, 'typo') });
    assertRefused(/the corpus is missing/, { CORPUS: undefined });
    write('new-file', '');
    assertRefused(/changes that git status shows/);
    commit('1.0.0', '1.0.0 (unreleased)');
    assertRefused(/CHANGELOG.md has no heading "## 1.0.0"/);
  });

  it('a release is not tagged if CI fails, if other packages were installed, or if a file changes meanwhile', () => {
    assertRefused(/\.ci\/run failed/, { FAILING: ci });
    assertRefused(/install_packages failed/, { CONTENT: 'other' });
    assertRefused(/the packages are missing or have changed/, { CHANGED: kept('packages/shoal.tgz') });
    assertRefused(/changed during build_packages/, { CHANGED: 'CHANGELOG.md' });
  });

  it('verify stops at a failure, which cancels the earlier pass', () => {
    const { status, calls } = verify(['bench/routes', 'campaign/mutants'], { FAILING: benchmark });
    assert.deepEqual([status, calls, due()], [1, [benchmark], ['bench/routes']]);
  });

  it('verify refuses an unknown check, and suggests a similar name', () => {
    assert.match(verify(['typo']).stderr, /typo is not a check\. A check's name/);
    assert.match(verify(['bench/route']).stderr, /Did you mean bench\/routes\?/);
  });

  it('verify records no pass if a covered file changes during the check', () => {
    write(recordPath, '');
    verify(['bench/routes'], { CHANGED: 'package.json' });
    git('checkout', '--quiet', 'package.json');
    assert.ok(due().includes('bench/routes'));
  });

  it('verify starts only what fits into its budget', () => {
    write(recordPath, '');
    assert.deepEqual(verify(['--minutes', '9']).calls, ['npm run flags']);
  });

  it('verify --ci records only the checks that CI runs', () => {
    write(recordPath, '');
    assert.deepEqual(verify(['--ci']).calls, [ci]);
    assert.deepEqual(readFileSync(join(clone, recordPath), 'utf8').match(/^\w\S+/gm), ['lint']);
  });
});
