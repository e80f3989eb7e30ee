/** Tests what `volume restore` prints about a directory's previous files, with a fake manager. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { directoryName } from '../../../proto/syntax/host-directory.ts';
import { runProgram } from '../clusters/daemon.ts';

describe('the restore of a directory', function () {
  this.timeout(60_000);
  const name = directoryName('shop', '/srv/data');
  const oldCopy = (Path: string, Node = 'h1') => ({ Path, Node, Status: 'old' });
  let folder: string;
  let manager: Server;
  let copies: object[];
  let setAside: object[];
  let IsLoaded = false;

  before(async () => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-restore-'));
    manager = createServer(({ method, url = '' }, response) => {
      if (method === 'POST') copies = [...copies, ...setAside];
      const Snapshot = { ID: 'a1', Time: '2026-01-01T00:00:00Z' };
      const started = { ID: 'op', Volumes: [name], Node: 'h1', Snapshot, LeftOut: [], IsLoaded };
      const volume = { Path: '/srv/data', Users: [], Outcome: { ID: 'op' } };
      response.end(JSON.stringify(method === 'POST' ? started : url.includes('-copies') ? copies : volume));
    });
    await once(manager.listen(join(folder, 'api.sock')), 'listening');
  });
  after(() => {
    manager.close();
    rmSync(folder, { recursive: true });
  });

  async function notesWith(added: object[], ...flags: string[]): Promise<string> {
    [copies, setAside] = [[oldCopy('/srv/data.old-20250101-120000')], added];
    const words = ['-H', `unix://${manager.address()}`, 'volume', 'restore', '--force', ...flags, name];
    const { status, stderr } = await runProgram('shoal', words);
    assert.equal(status, 0, stderr);
    return stderr;
  }

  it('mentions no old copy when the directory had no files', async () => {
    assert.equal(await notesWith([]), '');
  });

  it('says where replaced files are kept when it does not wait for the restore', async () => {
    assert.match(await notesWith([], '--detach'), /kept in PATH\.old-DATE-TIME until you delete them/);
  });

  it('says that a dump was loaded, however short the load was', async () => {
    IsLoaded = true;
    assert.match(await notesWith([]).finally(() => (IsLoaded = false)), /has loaded the dump/);
  });

  it('names only the old copy that this restore created', async () => {
    assert.equal(
      await notesWith([
        oldCopy('/srv/data.old-20260102-120000'),
        oldCopy('/srv/x.old-20260102-120000', 'h2'),
      ]),
      'The replaced files are kept in /srv/data.old-20260102-120000 on node h1 until you delete them.\n',
    );
  });
});
