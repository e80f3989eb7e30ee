/** Deploys a project with x-shoal-backup-first, and reads what the snapshots have. The cluster must have a backup target. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { dirname, join } from 'node:path';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { type LabHost, waitFor } from '../lab.ts';
import { idle } from '../requests.ts';
import { safety } from '../safety.ts';

export function backupFirstTests(hosts: () => { manager: LabHost; worker: LabHost }): void {
  const directory = () => join(dirname(hosts().manager.dataDir), 'wiki');
  const fileOn = (host: LabHost, volume: string) =>
    join(dirname(host.dataDir), 'docker/volumes', volume, '_data/format');

  /** Runs a command for a release of the project. The release writes its number into the volume. */
  function compose(release: number, words: string[], more: string[] = []) {
    const service = { image: idle[0], network_mode: 'none', stop_grace_period: '0s' };
    const command = ['sh', '-c', `printf ${release} >/data/format; sleep 1d`];
    const services = {
      db: { ...service, command, volumes: ['data:/data', ...more] },
      tool: { ...service, profiles: ['tools'], depends_on: ['db'] },
    };
    const project = { 'x-shoal-backup-first': true, services, volumes: { data: {}, bound: {} } };
    writeFiles(directory(), { 'compose.yaml': JSON.stringify(project) });
    const environment = { PATH: `${dirname(composeProgram)}:${process.env.PATH}` };
    return shoalCompose(hosts().manager.shoalSocket, directory(), words, environment);
  }

  /** Checks that a command has deployed `release`, and has reported a snapshot with the data of the release before. */
  async function requireSnapshot(release: number, output: string): Promise<void> {
    const { manager, worker } = hosts();
    const [, id = assert.fail(output)] = /Volume wiki_data is saved as snapshot (\w+)/.exec(output) ?? [];
    const trial = `before-${release}`;
    await manager.shoal('volume', 'restore', 'wiki_data', id, '--as', trial, '--node', manager.name);
    safety.equal(fs.readFileSync(fileOn(manager, trial), 'utf8'), String(release - 1));
    const written = () => fs.readFileSync(fileOn(worker, 'wiki_data'), 'utf8') === String(release);
    await waitFor('the new release', 60_000, written);
  }

  const up = ['up', '--detach', '--no-resolve-image'];

  it('--backup-first saves a volume that Docker has created', async () => {
    const { manager, worker } = hosts();
    await worker.engine('volume', 'create', 'wiki_data');
    fs.writeFileSync(fileOn(worker, 'wiki_data'), '1');
    await waitFor('the report of the volume', 60_000, () => manager.shoal('volume', 'inspect', 'wiki_data'));
    const { stdout, stderr } = await compose(2, up);
    await requireSnapshot(2, stdout + stderr);
  });

  it('--backup-first saves the volumes of a project that is down, after a backup that is still running', async () => {
    await compose(2, ['down']);
    await hosts().manager.shoal('volume', 'backup', '--detach', 'wiki_data');
    const { stdout, stderr } = await compose(3, up);
    await requireSnapshot(3, stdout + stderr);
  });

  it('--backup-first saves them before `compose run`, and leaves standard output to the container', async () => {
    // `run` leaves a deployed dependency as it is.
    await compose(3, ['down']);
    const { stdout, stderr } = await compose(4, ['run', '-T', '--no-resolve-image', 'tool', 'echo', 'ran']);
    assert.equal(stdout, 'ran\n', stderr);
    await requireSnapshot(4, stderr);
  });

  it('--backup-first saves a path that no service has used, but deploys nothing if it can’t save another', async () => {
    const { manager, worker } = hosts();
    const pages = join(dirname(directory()), 'pages');
    writeFiles(pages, { index: 'text' });
    const options = ['type=none', 'o=bind', `device=${pages}`].flatMap((option) => ['--opt', option]);
    await worker.engine('volume', 'create', ...options, 'wiki_bound');
    await waitFor('the report of the volume', 60_000, () => manager.shoal('volume', 'inspect', 'wiki_bound'));
    const refused = await compose(5, up, [`${pages}:/pages`, 'bound:/bound']);
    assert.match(refused.stderr, /nothing was deployed, .*\n- volume wiki_bound has options/);
    assert.deepEqual([refused.status, fs.readFileSync(fileOn(worker, 'wiki_data'), 'utf8')], [1, '4']);
    const [, name = assert.fail(refused.stdout)] = /Volume (\S+pages\S+) is saved/.exec(refused.stdout) ?? [];
    await manager.shoal('volume', 'restore', name, '--as', 'pages', '--node', manager.name);
    safety.equal(fs.readFileSync(join(fileOn(manager, 'pages'), '../index'), 'utf8'), 'text');
    const { stdout, stderr } = await compose(5, up, [`${pages}:/pages`]);
    await requireSnapshot(5, stdout + stderr);
    await compose(5, ['down']);
  });
}
