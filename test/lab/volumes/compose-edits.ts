/** Tests that mounted files follow their owner's edits. The tests share the cluster of compose-mounts.test.ts. */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { join } from 'node:path';
import { type LabHost, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';

export interface MountLab {
  manager(): LabHost;
  /** Writes a project below the client's own directory, and returns its directory. */
  project(path: string, services: object, files?: Record<string, string>): string;
  service(volumes: string[], more?: object): object;
  shoalIn(directory: string, ...words: string[]): Promise<{ status: number | null; stderr: string }>;
  up(directory: string, ...flags: string[]): Promise<string>;
  refusal(directory: string): Promise<string>;
  inTask(name: string, script: string): Promise<string>;
  inTasks(name: string, script: string, replicas?: number): Promise<string[]>;
}

export function addEditTests(lab: MountLab): void {
  addDirectoryTest(lab);
  addFileTest(lab);
  addSharedFileTest(lab);
}

const quick = { restart: 'always', stop_grace_period: '0s' };

function addDirectoryTest({ project, service, shoalIn, up, refusal, inTask }: MountLab): void {
  it('up sends the edits of a copied directory, until a container has written to it', async () => {
    const services = { app: service(['./config:/config', './key:/config/key:ro'], quick) };
    const first = { 'config/app.yml': 'signup: open', 'config/old.yml': '', key: 'key' };
    const directory = project('edited', services, first);
    const edit = (text: string) => fs.writeFileSync(join(directory, 'config/app.yml'), text);
    const read = () => inTask('edited_app', 'cd /config; echo * $(cat app.yml)');
    await up(directory, '--wait', '--import-mounts');
    edit('signup: closed');
    fs.rmSync(join(directory, 'config/old.yml'));
    assert.equal((await shoalIn(directory, 'build')).status, 0);
    assert.match(
      (await shoalIn(directory, 'start')).stderr + (await up(directory, '--dry-run')),
      /has changed/,
    );
    assert.equal(await read(), 'app.yml key old.yml signup: open');
    await up(directory, '--wait');
    assert.equal(await read(), 'app.yml key signup: closed');
    assert.match(await up(project('older/edited', services, first)), /is not sent.*Nothing to change/s);

    await inTask('edited_app', 'touch /config/state');
    assert.match(await up(directory), /Nothing to change/);
    edit('signup: invited');
    assert.match(await refusal(directory), /could overwrite.*--use-local.*--use-cluster/);
    await up(directory, '--use-cluster', './config');
    edit('signup: never');
    assert.doesNotMatch(await up(directory), /has changed/);
    safety.equal(await read(), 'app.yml key state signup: closed');
  });
}

function addFileTest({ manager, project, service, shoalIn, up, refusal, inTask, inTasks }: MountLab): void {
  it('what a container writes to a mounted file survives a restart, a move, an update and down', async () => {
    const write = (settings: string, more = {}) =>
      project(
        'saved',
        { app: service(['./settings.json:/etc/app.json'], { ...quick, user: '7:8', ...more }) },
        { 'settings.json': settings },
      );
    const shoal = async (...words: string[]) => (await manager().shoal(...words)).stdout;
    const read = () => inTask('saved_app', 'cat /etc/app.json');
    const directory = write('{}');
    await up(directory, '--wait');
    await up(write('edited'), '--wait');
    assert.equal(await read(), 'edited');
    assert.doesNotMatch(await shoal('volume', 'ls'), /saved_settings/);

    const [written = ''] = await inTasks('saved_app', 'echo saved | tee /etc/app.json');
    assert.equal((await shoalIn(directory, 'restart')).status, 0);
    safety.equal(await read(), 'saved');
    for (const command of ['stop', 'start']) assert.equal((await shoalIn(directory, command)).status, 0);
    safety.equal(await read(), 'saved');
    const node = written.slice(0, 2);
    const volume = await waitFor('the volume', 20_000, async () =>
      (await shoal('volume', 'ls', '-q', '--filter', 'stack=saved')).trim(),
    );
    await inTask('saved_app', 'echo moved > /etc/app.json');
    await shoal('volume', 'move', volume, node === 'h1' ? 'h2' : 'h1');
    safety.deepEqual(await inTasks('saved_app', 'cat /etc/app.json'), [
      `${node === 'h1' ? 'h2' : 'h1'} moved`,
    ]);

    assert.match(await refusal(write('both')), /settings.json has changed.*could overwrite/);
    await up(write('edited', { environment: { A: '1' } }), '--wait');
    await inTask('saved_app', 'echo more >> /etc/app.json');
    assert.equal((await shoalIn(directory, 'down')).status, 0);
    await up(directory, '--wait');
    safety.equal(await read(), 'moved\nmore');
    await up(write('mine'), '--wait', '--use-local', 'settings.json');
    assert.equal(await inTask('saved_app', 'stat -c %u:%g /etc/app.json; cat /etc/app.json'), '7:8\nmine');
  });
}

function addSharedFileTest({ project, service, shoalIn, up, inTask }: MountLab): void {
  it('what a job or a one-off container writes to a mounted file reaches the services, also through :ro', async () => {
    const setup = { command: ['sh', '-c', 'echo job >> /app.ini'], restart: 'no' };
    const afterSetup = { setup: { condition: 'service_completed_successfully' } };
    const command = ['sh', '-c', 'cp /app.ini /first; sleep 9999'];
    const services = {
      setup: service(['./app.ini:/app.ini'], setup),
      app: service(['./app.ini:/app.ini'], { ...quick, command, depends_on: afterSetup }),
      reader: service(['./app.ini:/app.ini:ro', './key:/key:ro'], quick),
      tool: service(['./key:/key', './app.ini:/app.ini'], { profiles: ['tools'] }),
    };
    const directory = project('shared-file', services, { 'app.ini': 'sent\n', key: 'none\n' });
    const run = async (script: string) => {
      const { status, stderr } = await shoalIn(directory, 'run', '-T', 'tool', 'sh', '-c', script);
      assert.equal(status, 0, stderr);
    };
    const readerHas = (path: string, text: string) =>
      waitFor(
        `the reader's ${path}`,
        30_000,
        async () => (await inTask('shared-file_reader', `cat ${path}`)) === text,
      );
    await up(directory, '--wait');
    safety.equal(await inTask('shared-file_app', 'cat /first'), 'sent\njob');
    await readerHas('/app.ini', 'sent\njob');
    await run('echo generated > /key; echo run >> /app.ini');
    await readerHas('/key', 'generated');
    await readerHas('/app.ini', 'sent\njob\nrun');
    assert.match(await inTask('shared-file_reader', '(echo x > /key) 2>&1 || true'), /Read-only/);
    await up(directory, '--wait', '--no-deps', 'reader');
    safety.equal(await inTask('shared-file_reader', 'cat /key'), 'generated');
  });
}
