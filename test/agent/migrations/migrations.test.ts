/** Each folder beside this file has files that the code of its release wrote. 0.1.0 had none of them. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { migrateDataDirectory } from '../../../agent/migrations/migrations.ts';
import { StateFile } from '../../../agent/network/state-file.ts';
import { ServedFile } from '../../../agent/routes/served-file.ts';
import type { MirrorEntry } from '../../../agent/volumes/mirrors/devices.ts';
import { readMirrorFile } from '../../../agent/volumes/mirrors/mirror-file.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { released } from './released.ts';

describe('files of earlier releases', () => {
  let dataDir: string;
  let warnings: object[];
  const log = { ...silentLog, warn: (fields: object) => void warnings.push(fields) };
  const migrate = () => migrateDataDirectory(dataDir, { clock: realClock, log });
  const read = (name: string) => readFileSync(join(dataDir, name), 'utf8');
  const sh = (script: string) => execFileSync('sh', ['-ec', script], { cwd: dataDir, stdio: 'pipe' });

  beforeEach(() => {
    dataDir = mkdtempSync(join(tmpdir(), 'shoal-migrations-'));
    warnings = [];
  });
  afterEach(() => rmSync(dataDir, { recursive: true }));

  const open = { name: '', protocol: 'tcp', targetPort: 80, publishedPort: 8080 };
  const bound = { ...open, publishedPort: 8081, address: '127.0.0.1' };
  for (const [release, ports, assignableRanges] of [
    ['0.2.0', [open], []],
    ['0.3.0', [open, bound], []],
    ['0.6.0', [open, bound], ['10.0.1.0/25']],
  ] as const) {
    it(`network.json of ${release} opens whole, and is saved in the present form`, async () => {
      const text = released(release, 'network.json.txt');
      writeFiles(dataDir, { 'network.json': text });
      const { networks, services, ...rest } = JSON.parse(text);
      const { boundPorts: _, ...service } = services[0];
      const expected = {
        ...rest,
        networks: [{ ...networks[0], assignableRanges }],
        services: [{ ...service, ports }],
      };
      const file = new StateFile({ folder: dataDir, clock: realClock, log });
      assert.deepEqual(await file.read(), expected);
      file.keep(expected);
      await file.flush();
      assert.deepEqual(JSON.parse(read('network.json')), expected);
      assert.deepEqual(await file.read(), expected);
    });
  }

  it('routes.json of 0.3.0 opens whole', async () => {
    writeFiles(dataDir, { 'agent/routes.json': released('0.3.0', 'routes.json.txt') });
    const nodeKey = () => released('0.3.0', 'node.key');
    assert.deepEqual(await new ServedFile({ dataDir, nodeKey, random: realRandom, log }).read(), {
      serves: true,
      certificates: [],
      challenges: [['token', 'token.answer']],
      trustedProxies: ['192.0.2.0/24'],
      passwords: {},
    });
  });

  describe('a mirror of 0.4.0', () => {
    const oldConfig = released('0.4.0', 'config');

    function writeMirror(directory: string): MirrorEntry[] {
      const text = released('0.4.0', 'mirrors.json.txt').replace(/\/var\/lib\/docker[^"]*/, directory);
      writeFiles(directory, { 'mirrors.json': text, config: oldConfig });
      return JSON.parse(text);
    }

    function assertConverted(directory: string, entries: readonly MirrorEntry[]): void {
      const list = join(directory, 'mirrors.json');
      assert.deepEqual(JSON.parse(readFileSync(list, 'utf8')), [{ ...entries[0], format: 1 }]);
      assert.ok(statSync(`${list}.slot1`).size > 0 && statSync(`${list}.slot2`).size > 0);
      const config = readFileSync(join(directory, 'config'), 'utf8');
      assert.equal(config, oldConfig.replace('former-name', '_this_host'));
    }

    it('is converted, also after a crash in the middle, and stays so at the next start', async () => {
      const entries = writeMirror(dataDir);
      writeFiles(dataDir, { 'mirrors.json.slot1': '[{"for', 'mirrors.json.link.tmp': '' });
      for (let start = 0; start < 2; start++) {
        await migrate();
        assertConverted(dataDir, entries);
      }
      assert.deepEqual(warnings, []);
    });

    it('stays readable on a full disk, and is converted once there is space', async function () {
      if (process.getuid?.() !== 0) this.skip();
      sh('mkdir disk; mount -t tmpfs -o size=64k tmpfs disk');
      try {
        const disk = join(dataDir, 'disk');
        const entries = writeMirror(disk);
        sh('cat /dev/zero >disk/filler || true');
        await migrateDataDirectory(disk, { clock: realClock, log });
        assert.equal(warnings.length, 2);
        assert.deepEqual(readMirrorFile(disk), entries);
        assert.equal(read('disk/config'), oldConfig);
        sh('rm disk/filler');
        await migrateDataDirectory(disk, { clock: realClock, log });
        assertConverted(disk, entries);
      } finally {
        sh('umount disk');
      }
    });
  });
});
