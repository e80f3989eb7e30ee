/** Tests an engine that has stored a network's bridge but not the network itself. This happens when the engine is killed between the two writes. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { formCluster, nodesSeenBy } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { waitForRunning } from '../requests.ts';
import { requestFrom, virtualAddressRequests } from './virtual-addresses.ts';

const healMs = 120_000;
const server = ['sh', '-c', 'mkdir /www; echo web >/www/index.html; exec httpd -f -p 80 -h /www'];

describe('lab: an engine that was killed while it created a network', function () {
  this.timeout(healMs * 4);
  let lab: Lab;

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    lab = await Lab.up(1, 'shoal-lab-remnant');
    await formCluster(lab, 1);
  });

  after(async () => {
    await lab?.down();
  });

  const problems = async (host: LabHost) =>
    (await nodesSeenBy(host)).flatMap(({ Problems = [] }) => Problems.map(({ Message }) => Message));
  const startAnew = async (host: LabHost) => {
    await lab.script('crash', host.name);
    await lab.script('start', host.name);
  };

  it('the node reports why the network is missing, and recreates the network after the engine restarts', async () => {
    const host = lab.host(1);
    await host.shoal('network', 'create', '-d', 'overlay', 'front');
    const options = ['--name', 'web', '--network', 'front', '--stop-signal', 'SIGKILL'];
    await host.shoal('service', 'create', ...options, 'busybox:lab', ...server);
    await waitForRunning(host, 'web', 1);
    const forgotten = (await host.engine('network', 'inspect', '--format', '{{.Id}}', 'front')).stdout.trim();
    await lab.script('crash', host.name);
    forgetNetwork(host, forgotten);
    await lab.script('start', host.name);
    await waitFor('the node to report what to do', healMs, async () => {
      const told = await problems(host);
      if (told.some((one) => /restart the engine.*networks have same bridge name/.test(one))) return true;
      throw new Error(told.join('\n'));
    });
    await startAnew(host);
    await waitForHealed(host);
    // The engine recreates the stored bridge at each start. That causes no problem while the network exists.
    await startAnew(host);
    await waitForHealed(host);
    const left = await host.shoal('swarm', 'leave', '--force');
    assert.match(left.stderr, /Warning: the engine was once killed .* creates its bridge shoal\d+ again/);
    const links = (await host.exec('ip', '-o', 'link')).stdout;
    assert.ok(!/shoal\d|vx\d/.test(links), links);
  });

  async function waitForHealed(host: LabHost): Promise<void> {
    await waitFor('no problem to be left', healMs, async () => {
      // Restarts the engine as a service manager would, because the engine may panic on a container event just after it starts.
      await lab.script('start', host.name);
      const told = await problems(host);
      if (told.length === 0) return true;
      throw new Error(told.join('\n'));
    });
    await waitFor('the service to answer', healMs, async () => {
      const [question] = await virtualAddressRequests(lab, host, ['web']);
      return question !== undefined && (await requestFrom(question, question.address)) === 'web';
    });
  }

  /** Removes the network from the stopped engine's database, but leaves the data of its bridge driver. */
  function forgetNetwork(host: LabHost, id: string): void {
    const path = join(dirname(host.dataDir), 'docker', 'network', 'files', 'local-kv.db');
    const bytes = readFileSync(path);
    const removed = removeBoltKeys(bytes, `docker/network/v1.0/network/${id}`);
    assert.ok(removed > 0, 'the engine keeps its networks otherwise than this test knows');
    writeFileSync(path, bytes);
  }
});

/**
 * A bolt database has pages. Each begins with its number (8 bytes), its kind and its number of entries (2 bytes
 * each). The entries begin at byte 16.
 */
const pageBytes = 4096;
const entryBytes = 16;
const [branch, leaf] = [1, 2];

/**
 * Removes the keys with this prefix from a bolt database's leaf pages, and returns their number. From byte 4, each entry holds
 * the key's offset relative to the entry, then the key's length and the value's length.
 */
function removeBoltKeys(bytes: Buffer, prefix: string): number {
  let removed = 0;
  for (const { page, count } of pagesOf(bytes, leaf)) {
    const entries = Array.from({ length: count }, (_, index) => {
      const at = page + entryBytes * (index + 1);
      return {
        key: at + bytes.readUInt32LE(at + 4),
        keyBytes: bytes.readUInt32LE(at + 8),
        entry: Buffer.from(bytes.subarray(at, at + entryBytes)),
      };
    });
    const kept = entries.filter(({ key }) => bytes.toString('latin1', key, key + prefix.length) !== prefix);
    removed += entries.length - kept.length;
    const [first] = kept;
    if (first === undefined || kept.length === entries.length) continue;
    bytes.writeUInt16LE(kept.length, page + 10);
    for (const [index, { key, entry }] of kept.entries()) {
      const at = page + entryBytes * (index + 1);
      entry.copy(bytes, at);
      bytes.writeUInt32LE(key - at, at + 4);
    }
    if (first !== entries[0])
      nameFirstKey(bytes, page, bytes.subarray(first.key, first.key + first.keyBytes));
  }
  return removed;
}

/**
 * Writes the page's new first key into its parent page, because an engine crashes when the two differ. The parent's
 * entries have the key's offset, its length and the page.
 */
function nameFirstKey(bytes: Buffer, page: number, key: Buffer): void {
  for (const { page: above, count } of pagesOf(bytes, branch)) {
    for (let at = above + entryBytes; at <= above + entryBytes * count; at += entryBytes) {
      if (bytes.readBigUInt64LE(at + 8) !== BigInt(page / pageBytes)) continue;
      assert.ok(key.length <= bytes.readUInt32LE(at + 4), 'no room for the new first key');
      key.copy(bytes, at + bytes.readUInt32LE(at));
      bytes.writeUInt32LE(key.length, at + 4);
    }
  }
}

function* pagesOf(bytes: Buffer, kind: number): Generator<{ page: number; count: number }, void> {
  for (let page = 0; page < bytes.length; page += pageBytes) {
    if (bytes.readBigUInt64LE(page) !== BigInt(page / pageBytes) || bytes.readUInt16LE(page + 8) !== kind)
      continue;
    yield { page, count: bytes.readUInt16LE(page + 10) };
  }
}
