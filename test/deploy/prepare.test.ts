/** npm 12 refuses packages from git URLs, so the advice for an installation must not depend on them. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';

describe('deploy/prepare.sh', () => {
  it('advises the README’s commands when a global installation lacks the build tools', () => {
    const env = { PATH: process.env.PATH, npm_config_global: 'true' };
    const script = resolve('deploy/prepare.sh');
    const { status, stderr } = spawnSync('sh', [script], { cwd: 'docs', env, encoding: 'utf8' });
    assert.equal(status, 1);
    assert.match(stderr, /In a clone, run: npm run package -- npm && npm install --global dist\/packages/);
    assert.doesNotMatch(readFileSync('docs/setup.md', 'utf8'), /npm (install|pack).*git\+/);
  });
});
