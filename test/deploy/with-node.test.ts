import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { repositoryRoot } from '../lab/lab.ts';

describe('deploy/with-node', () => {
  let folder: string;
  let script: string;

  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-with-node-'));
    script = join(folder, 'deploy/with-node');
    cpSync(join(repositoryRoot, 'deploy/with-node'), script);
  });
  afterEach(() => rmSync(folder, { recursive: true }));

  /** Creates a program that prints `version` for any arguments; returns its path. */
  const nodeAt = (place: string, version: string): string => {
    mkdirSync(join(folder, place), { recursive: true });
    const path = join(folder, place, 'node');
    writeFileSync(path, `#!/bin/sh\necho ${version}\n`, { mode: 0o755 });
    return path;
  };

  /** Returns the version of the `node` that a command gets and the exported SHOAL_NODE. On failure, returns the error. */
  const chosen = (named?: string): string[] => {
    const env = { PATH: `${join(folder, 'bin')}:/usr/bin:/bin`, ...(named && { SHOAL_NODE: named }) };
    const command = 'node; echo "$SHOAL_NODE"';
    const { stdout, stderr } = spawnSync(script, ['sh', '-c', command], { encoding: 'utf8', env });
    return `${stdout}${stderr}`.trim().split('\n');
  };

  it('uses the machine’s Node if it is version 24, and the pinned Node otherwise', () => {
    const own = nodeAt('bin', 'v24.1.0');
    const pinned = nodeAt('deploy/node/node_modules/.bin', 'v24.2.0');
    assert.deepEqual(chosen(), ['v24.1.0', own]);
    nodeAt('bin', 'v20.19.0');
    assert.deepEqual(chosen(), ['v24.2.0', pinned]);
  });

  it('uses the machine’s Node if the pinned Node is not installed', () => {
    const own = nodeAt('bin', 'v22.1.0');
    assert.deepEqual(chosen(), ['v22.1.0', own]);
  });

  it('uses the Node that SHOAL_NODE names, and fails if it does not exist', () => {
    const own = nodeAt('bin', 'v20.19.0');
    nodeAt('deploy/node/node_modules/.bin', 'v24.2.0');
    const other = nodeAt('other', 'v22.1.0');
    assert.deepEqual(chosen('node'), ['v20.19.0', own]);
    assert.deepEqual(chosen(other), ['v22.1.0', other]);
    assert.deepEqual(chosen('/nowhere/node'), ['SHOAL_NODE: the program /nowhere/node was not found']);
  });
});
