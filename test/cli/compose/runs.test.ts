/** Counts the runs of Compose, which take most of a command's time. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { chmodSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { TestDaemon } from '../clusters/daemon.ts';
import { composeProgram, dockerFolder, needsCompose } from './plugin.ts';
import { HealthyProject, shoalCompose, writeFiles } from './project-folder.ts';

const shoalProgram = fileURLToPath(new URL('../../../cli/shoal.js', import.meta.url));

/** A run that begins before another has ended is recorded as `overlap`. */
const recorded = (name: string) =>
  `{ [ -e busy ] && echo overlap || echo ${name}; } >>runs; : >busy; ${composeProgram} "$@"; /bin/rm -f busy`;

describe('shoal compose', () => {
  needsCompose();
  let daemon: TestDaemon;
  let project: HealthyProject;

  before(async () => {
    daemon = await TestDaemon.start('node-1');
    await daemon.out('swarm', 'init');
  });
  afterEach(() => project?.remove());
  after(() => daemon?.destroy());

  const compose = (line: string, env = {}) => shoalCompose(daemon.socket, project.path, line.split(' '), env);
  /** Only the program that users start reads the project before its commands are loaded. */
  const inOwnProcess: typeof compose = async (line, env) =>
    spawnSync(process.execPath, [shoalProgram, 'compose', ...line.split(' ')], {
      cwd: project.path,
      env: { SHOAL_HOST: `unix://${daemon.socket}`, ...env },
      encoding: 'utf8',
    });

  it('runs the plugin that the docker CLI would choose, only as often as needed, and one at a time', async () => {
    const program = (name: string) => `#!/bin/sh\n${recorded(name)}\n`;
    project = new HealthyProject('counted', {
      'compose.yml': { services: { web: { image: 'nginx' } } },
      '.env': 'UNUSED=1\n',
      'settings/cli-plugins/docker-compose': program('usual'),
      'extra/docker-compose': program('extra'),
    });
    const inProject = (path: string) => join(project.path, path);
    for (const folder of ['settings/cli-plugins', 'extra'])
      chmodSync(inProject(`${folder}/docker-compose`), 0o755);
    async function runsOf(line: string, run = compose): Promise<string[]> {
      writeFiles(project.path, { runs: '' });
      const { status, stderr } = await run(line, {
        PATH: dockerFolder,
        DOCKER_CONFIG: inProject('settings'),
      });
      assert.equal(status, 0, stderr);
      return readFileSync(inProject('runs'), 'utf8').trim().split('\n');
    }
    assert.deepEqual(await runsOf('up -d'), ['usual', 'usual']);
    writeFiles(project.path, {
      'compose.override.yml': { services: { db: { image: 'db', profiles: ['db'] } } },
    });
    assert.deepEqual(await runsOf('up -d'), ['usual', 'usual', 'usual']);
    for (const line of ['ps', 'logs', 'stop']) assert.deepEqual(await runsOf(line), ['usual']);
    for (const line of ['ps', 'up -d', 'up -d web', 'ps --help'])
      assert.deepEqual(await runsOf(line, inOwnProcess), await runsOf(line), line);
    writeFiles(project.path, { 'settings/config.json': { cliPluginsExtraDirs: [inProject('extra')] } });
    assert.deepEqual(await runsOf('down'), ['extra']);
  });
});
