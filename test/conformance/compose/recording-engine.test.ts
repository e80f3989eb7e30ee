/** Tests that the recording engine answers the docker CLI like a real engine with the recorded objects. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { RecordingEngine } from '../docker-cli/recording-engine.ts';

const program = join(process.cwd(), 'deploy', 'engine', 'usr', 'bin', 'docker');

describe('recording engine', () => {
  let folder: string;
  let engine: RecordingEngine;
  const docker = async (...args: string[]) => {
    const all = ['--config', folder, '-H', `unix://${folder}/engine.sock`, ...args];
    return (await promisify(execFile)(program, all)).stdout.trim();
  };
  before(async function () {
    // deploy/newer-engine.sh unpacks the docker CLI.
    if (!existsSync(program)) this.skip();
    folder = mkdtempSync(join(tmpdir(), 'shoal-engine-'));
    engine = await RecordingEngine.start(join(folder, 'engine.sock'));
  });
  after(async () => {
    await engine?.stop();
    if (folder) rmSync(folder, { recursive: true });
  });

  it('lists services with their replicas, by stack and by name', async () => {
    const path = join(folder, 'compose.yml');
    writeFileSync(path, 'services: {web: {image: "nginx:1", deploy: {replicas: 3}}}\n');
    for (const stack of ['a', 'b'])
      await docker('stack', 'deploy', '--resolve-image=never', '-c', path, stack);
    const format = '--format={{.Name}} {{.Replicas}}';
    assert.equal(await docker('service', 'ls', format), 'a_web 3/3\nb_web 3/3');
    assert.equal(await docker('stack', 'services', 'b', format), 'b_web 3/3');
    assert.equal(await docker('service', 'ls', '--filter=name=a_', format), 'a_web 3/3');
    assert.equal(await docker('network', 'ls', '--format={{.Name}}'), 'a_default\nb_default');
  });
});
