import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { NftSession } from '../../../../agent/network/kernel/nft-session.ts';
import { ShellPool } from '../../../../agent/network/kernel/shell-pool.ts';
import { waitFor } from '../../../lab/lab.ts';

describe('an interactive nft session', function () {
  this.timeout(60_000);
  const shells = new ShellPool();
  let host: ChildProcess;
  let prefix: string[];
  let session: NftSession;

  before(async function () {
    if (process.getuid?.() !== 0) return this.skip();
    host = spawn('unshare', ['--net', 'sh', '-c', 'echo; exec sleep 1000'], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    await once(host.stdout!, 'data');
    prefix = ['nsenter', `--net=/proc/${host.pid}/ns/net`];
    session = new NftSession(shells, prefix);
    assert.equal(await session.run(['add table inet a', 'add set inet a s { type ipv4_addr; }']), '');
  });

  after(async () => {
    if (host === undefined) return;
    host.kill();
    await once(host, 'close');
  });

  const standing = async () => (await shells.run([...prefix, 'nft', 'list', 'ruleset'], '')).output;

  it('applies commands as one transaction, and reports errors', async () => {
    const said = await session.run(['add chain inet a c', 'add rule inet a nowhere accept']);
    assert.match(said ?? '', /^Error: Could not process rule: No such file or directory\nadd chain/);
    assert.doesNotMatch(await standing(), /chain c/);
    assert.match((await session.run(['add rule inet a'])) ?? '', /^Error: syntax error/);
    assert.equal(await session.run(['add chain inet a c', 'add rule inet a c accept']), '');
    assert.match(await standing(), /chain c \{\s+accept/);
  });

  it('names the failed command in a long transaction', async () => {
    const valid = Array.from({ length: 100 }, (_, index) => `add chain inet a valid${index}`);
    for (const failing of ['add rule inet a nowhere accept', 'add chain inet a accept']) {
      await assert.rejects(new Kernel({ prefix }).nft([...valid, failing, ...valid]), {
        message: new RegExp(`^nft: Error: .*, in: ${failing}$`),
      });
    }
  });

  it('sees changes of other programs', async () => {
    await shells.run([...prefix, 'nft', 'flush', 'ruleset'], '');
    assert.match((await session.run(['add chain inet a d'])) ?? '', /No such file or directory/);
    await shells.run([...prefix, 'nft', '-f', '-'], 'table inet a {\n chain d {\n }\n}\n');
    assert.equal(await session.run(['add rule inet a d drop']), '');
    assert.match(await standing(), /chain d \{\s+drop/);
  });

  it('handles many commands in sequence, and rejects commands that are too long', async () => {
    assert.equal(await session.run(['add set inet a many { type ipv4_addr; }']), '');
    const address = (index: number) => `10.0.${Math.floor(index / 250)}.${index % 250}`;
    const elements = Array.from(
      { length: 2_500 },
      (_, index) => `add element inet a many { ${address(index)} }`,
    );
    const answers = await Promise.all(elements.map((command) => session.run([command])));
    assert.deepEqual(new Set(answers), new Set(['']));
    assert.equal((await standing()).match(/10\.0\.\d+\.\d+/g)?.length, 2_500);
    const much = elements.map((command) => command.replace('10.0.', '10.1.'));
    assert.equal(await session.run(much), undefined);
    await new Kernel({ prefix }).nft(much);
    assert.equal((await standing()).match(/10\.1\.\d+\.\d+/g)?.length, 2_500);
  });

  it('is restarted after it exits, and counts each request as a change', async () => {
    const kernel = new Kernel({ prefix });
    await kernel.nft(['add table inet b']);
    const { code } = await shells.run(['pkill', '-9', '-P', String(process.pid), '-x', 'nft'], '');
    assert.equal(code, 0);
    await waitFor('it to be started anew', 10_000, async () => {
      await kernel.nft(['add table inet c']);
      return true;
    });
    assert.match(await standing(), /table inet c/);
    const before = kernel.changes.get('nft') ?? 0;
    await assert.rejects(kernel.nft(['add table inet']), {
      code: 'unavailable',
      message: /^nft: Error: syntax/,
    });
    assert.equal(kernel.changes.get('nft'), before + 1);
  });
});
