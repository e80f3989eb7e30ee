import assert from 'node:assert/strict';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { staleNetworkDetail } from '../../../../agent/network/bridge/bridge-plan.ts';
import { refusalMessage, StaleNetworks } from '../../../../agent/network/bridge/stale-networks.ts';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { realClock } from '../../../../cli/runtime.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { type Clock, silentLog } from '../../../../proto/runtime/runtime.ts';
import { NetworkNamespace } from '../network-namespace.ts';

const held = 'shoal4097';
const tryAgainMs = 30_000;
const boundMs = 30_000;

describe('the cleanup of an engine’s stale networks', () => {
  let host: NetworkNamespace;
  let kernel: Kernel;
  let folder: string;

  before(async function () {
    if (process.getuid?.() !== 0) return this.skip();
    host = await NetworkNamespace.start();
    kernel = new Kernel({ prefix: host.enter });
  });

  beforeEach(async () => {
    folder = await mkdtemp(join(tmpdir(), 'shoal-remnants-'));
  });

  afterEach(async () => {
    await kernel.run('ip', ['link', 'delete', held]).catch(() => {});
    await rm(folder, { recursive: true, force: true });
  });

  after(async () => {
    await host?.end();
  });

  const kindOf = async () =>
    /vxlan|bridge|veth/.exec(await kernel.run('ip', ['-details', 'link', 'show', held]).catch(() => ''))?.[0];
  const remembered = new ShoalError('conflict', 'networks have same bridge name', {
    details: { [staleNetworkDetail]: held },
  });
  const inTheWay = new ShoalError('invalid-argument', `existing interface ${held} is not a bridge`);

  const remembering = ({ clock }: { clock: Clock }) =>
    new StaleNetworks({ kernel, clock, log: silentLog, folder });

  it('removes veth pairs that a killed engine left behind, and keeps all other pairs', async function () {
    this.timeout(boundMs);
    const pairs = [
      ['vetha49f56f', 'vethf05ff63'],
      ['veth1111111', 'veth2222222'],
      ['veth-mine', 'vethabcdef0'],
    ];
    await kernel.ip(pairs.map(([one, other]) => `link add ${one} type veth peer name ${other}`));
    await kernel.ip(['link add bridge0 type bridge', 'link set veth2222222 master bridge0']);
    await remembering({ clock: realClock }).leave();
    const left = await kernel.run('ip', ['-o', 'link']);
    assert.doesNotMatch(left, /vetha49f56f|vethf05ff63/);
    for (const name of ['veth1111111', 'veth2222222', 'veth-mine', 'vethabcdef0'])
      assert.match(left, new RegExp(name));
    await kernel.ip(['veth1111111', 'veth-mine', 'bridge0'].map((name) => `link delete ${name}`));
  });

  it('removes a veth whose peer is in a removed container’s namespace, but keeps bridge ports and interfaces with an address', async function () {
    this.timeout(boundMs);
    const elsewhere = await NetworkNamespace.start();
    const names = ['vethc29b6fb', 'veth3333333', 'veth4444444'];
    await kernel.ip([
      ...names.map((name, at) => `link add ${name} type veth peer name inside${at} netns ${elsewhere.pid}`),
      'link add bridge0 type bridge',
      'link set veth3333333 master bridge0',
      'address add 192.0.2.9/32 dev veth4444444',
    ]);
    await remembering({ clock: realClock }).leave();
    const left = await kernel.run('ip', ['-o', 'link']);
    assert.deepEqual(
      names.filter((name) => left.includes(name)),
      ['veth3333333', 'veth4444444'],
    );
    await kernel.ip(['link delete bridge0', 'link delete veth3333333', 'link delete veth4444444']);
    await elsewhere.end();
  });

  it('records a stale bridge and reports it when the node leaves, even after a restart', async () => {
    await remembering({ clock: realClock }).recover(remembered);
    const later = remembering({ clock: realClock });
    await later.load();
    const [told = '', ...others] = await later.leave();
    assert.match(told, new RegExp(`creates its bridge ${held} again at each start.*ip link delete ${held}`));
    assert.deepEqual(others, []);
    const afterwards = remembering({ clock: realClock });
    await afterwards.load();
    assert.deepEqual(await afterwards.leave(), []);
    assert.deepEqual(await readdir(folder), []);
  });

  it('occupies a stale bridge’s name with a placeholder interface, and later tries again to create the network', async () => {
    let elapsedMs = 0;
    const clock = { ...realClock, monotonicMs: () => elapsedMs };
    const remnants = remembering({ clock });
    await kernel.ip([`link add ${held} type bridge`]);
    assert.equal(await remnants.recover(remembered), false);
    assert.equal(await kindOf(), 'vxlan');
    assert.equal(await remnants.recover(inTheWay), false);
    elapsedMs += tryAgainMs;
    assert.equal(await remnants.recover(inTheWay), true);
    assert.equal(await kindOf(), undefined);
    // The engine was not restarted, so it rejects the network again. A restarted agent doesn't know the placeholder's age.
    assert.equal(await remnants.recover(remembered), false);
    assert.equal(await remembering({ clock }).recover(inTheWay), true);
    assert.equal(await kindOf(), undefined);
  });

  it('does not touch another program’s interface that has the stale bridge’s name', async () => {
    await kernel.ip([`link add ${held} type veth peer name other`]);
    const remnants = remembering({ clock: realClock });
    assert.equal(await remnants.recover(inTheWay), false);
    assert.equal(await kindOf(), 'veth');
  });

  it('reports a stale bridge with a remedy', () => {
    for (const refusal of [remembered, inTheWay]) {
      assert.match(
        refusalMessage('front', refusal),
        /^network front: the engine was killed.*restart the engine/,
      );
    }
    assert.equal(refusalMessage('front', new Error('no')), 'network front: no');
  });
});
