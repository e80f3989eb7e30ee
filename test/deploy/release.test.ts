/** Runs deploy/release.sh in a small git repository, in which one script stands in for npm and for CI. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { read, root } from '../docs/repository.ts';
import { hasCampaign } from '../workers/selection.ts';
import { testFiles } from '../workers/test-files.ts';

const ci = 'run';
const campaign = 'npm test -- lab --all --only=lab/long.test';
const benchmark = 'npm run bench -- fast';
const packaging = ['npm run package', 'npm test -- lab --only=lab/packages/'];
/** The commands in the manual's table of campaigns. */
const documented = read('docs/testing.md')
  .split(/^## /m)
  .find((section) => section.startsWith('Campaigns'))!
  .match(/(?<=^\| `[\w-]+` +\| `)npm run [^`]+/gm)!;

describe('deploy/release.sh', () => {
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

  function release(words: string[] = [], variables = {}) {
    const env = { ...environment(), ...variables };
    writeFileSync(env.CALLS, '');
    const result = spawnSync(join(clone, 'deploy/release.sh'), words, { env, encoding: 'utf8' });
    return { ...result, calls: readFileSync(env.CALLS, 'utf8').split('\n').slice(0, -1) };
  }

  beforeEach(() => {
    parent = mkdtempSync(join(tmpdir(), 'shoal-release-'));
    clone = join(parent, 'a clone');
    writeFileSync(join(parent, '.gitconfig'), '[user]\nname = test\nemail = test@lab.test\n');
    cpSync(join(root, 'deploy/release.sh'), join(clone, 'deploy/release.sh'));
    for (const path of [join(parent, 'bin/npm'), join(clone, '.ci/run')])
      cpSync(join(root, 'test/deploy/release-stand-in.sh'), path);
    write('.gitignore', 'dist\n');
    write('dist/test/corpus.js', 'exports.corpus = process.env.CORPUS');
    write('dist/test/run.js', 'console.log("lab/long")');
    write('dist/test/bench/bench.js', 'console.log("fast")');
    git('init', '--quiet', '--initial-branch=main');
    commit('1.0.0');
  });
  afterEach(() => rmSync(parent, { recursive: true }));

  it('runs CI, the manual’s campaigns and the benchmarks, builds, installs and tags, and publishes nothing', () => {
    const { status, stdout, stderr, calls } = release();
    assert.equal(status, 0, stderr);
    assert.deepEqual(calls, [ci, ...documented, campaign, benchmark, ...packaging]);
    assert.equal(git('cat-file', '-t', 'v1.0.0'), 'tag');
    assert.equal(git('rev-parse', 'v1.0.0^{commit}'), git('rev-parse', 'HEAD'));
    const sums = readFileSync(kept('packages/SHA256SUMS'), 'utf8');
    assert.deepEqual(sums.match(/shoal\S+/g), ['shoal.tgz', 'shoal_amd64.deb', 'shoal_arm64.deb']);
    assert.ok(git('cat-file', 'tag', 'v1.0.0').endsWith(sums.trim()));
    assert.match(stdout, /git push origin HEAD v1.0.0\n +npm publish .*a\\ clone.*shoal.tgz\n/);
    assert.match(release().stderr, /v1.0.0 is already tagged/);

    commit('1.1.0');
    assert.deepEqual(release().calls, calls, 'the passes of the last release don’t count');
  });

  it('stops at a failure, and continues there; after a commit, it repeats CI but no campaign', () => {
    const failed = release([], { FAILING: benchmark });
    assert.deepEqual([failed.status, failed.calls.at(-1), git('tag')], [1, benchmark, '']);
    const log = readdirSync(kept('logs')).find((name) => name.startsWith('bench-fast.'))!;
    assert.ok(failed.stderr.includes(log));
    assert.equal(readFileSync(kept(`logs/${log}`), 'utf8'), `output of ${benchmark}\n`);
    assert.deepEqual(release([], { FAILING: packaging[1] }).calls, [benchmark, ...packaging]);

    const earlier = git('rev-parse', '--short=12', 'HEAD');
    commit('1.0.0');
    const { calls, stdout } = release();
    assert.deepEqual([calls, git('tag')], [[ci, ...packaging], 'v1.0.0']);
    assert.match(stdout, new RegExp(`^lab/long +passed ${earlier} \\d{4}-\\S+ \\d+s$`, 'm'));
  });

  it('runs named steps again without tagging; a pass doesn’t count after a failure or on another branch', () => {
    commit('1.0.0', '1.0.0 (unreleased)');
    const states = () =>
      release(['--list'])
        .stdout.match(/^(lab|bench)\/.*/gm)!
        .map((line) => line.split(/ +/).slice(1, 3));
    const at = git('rev-parse', '--short=12', 'HEAD');
    assert.deepEqual(release(['lab/long', 'bench/fast']).calls, [campaign, benchmark]);
    assert.equal(release(['lab/long'], { FAILING: campaign }).status, 1);
    assert.deepEqual(states(), [
      ['due', at],
      ['passed', at],
    ]);
    git('checkout', '--quiet', '-b', 'other', 'HEAD^');
    assert.deepEqual([states()[1], git('tag')], [['due', at], '']);
  });

  it('shows its usage', () => assert.match(release(['--help']).stdout, /^Checks.*--list .*\n$/s));

  it('refuses unknown steps, changed files, a missing corpus and a version without its section', () => {
    const refuses = (message: RegExp, words: string[] = [], variables = {}) => {
      const { status, stderr, calls } = release(words, variables);
      assert.deepEqual([status, calls], [1, []]);
      assert.match(stderr, message);
    };
    refuses(/lab\/typo is not a step/, ['ci', 'lab/typo']);
    refuses(/the corpus is missing/, [], { CORPUS: join(parent, 'typo') });
    refuses(/the corpus is missing/, ['ci'], { CORPUS: undefined });
    write('new-file', '');
    refuses(/git status/);
    commit('1.0.0', '1.0.0 (unreleased)');
    refuses(/CHANGELOG.md has no heading "## 1.0.0"/);
  });

  it('does not count a step during which a file changed', () => {
    assert.match(release(['ci'], { CHANGED: 'CHANGELOG.md' }).stderr, /changed during ci/);
    assert.match(release(['--list']).stdout, /^ci +due +$/m);
  });

  it('does not tag if other packages were installed, or if a package has changed since', () => {
    assert.equal(release(['packages']).status, 0);
    assert.match(release([], { CONTENT: 'other' }).stderr, /installation failed/);
    assert.equal(release(['installation']).status, 0);
    writeFileSync(kept('packages/shoal_arm64.deb'), 'other');
    assert.match(release().stderr, /the packages are missing or have changed/);
    assert.equal(git('tag'), '');
  });

  it('has a step for each campaign file and for the benchmarks of this repository', () => {
    const listed = execFileSync(join(root, 'deploy/release.sh'), ['--list'], { encoding: 'utf8' });
    const campaigns = Object.keys(testFiles).filter((name) => hasCampaign(testFiles[name]));
    assert.deepEqual(listed.match(/^lab\/\S+/gm), campaigns.sort());
    assert.match(listed, /^bench\/startup /m);
  });
});
