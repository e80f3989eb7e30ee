import assert from 'node:assert/strict';
import { kernelRulesOf, probeDataPlane } from '../../../agent/network/capability-probe.ts';
import { Kernel, type Tool } from '../../../agent/network/kernel/kernel.ts';
import { probeEncryption } from '../../../agent/network/overlay/wireguard-keys.ts';
import { waitFor } from '../../lab/lab.ts';
import { NetworkNamespace } from './network-namespace.ts';

describe('the probe for a data plane', function () {
  this.timeout(60_000);
  let host: NetworkNamespace;
  let kernel: Kernel;

  before(async function () {
    if (process.getuid?.() !== 0) return this.skip();
    host = await NetworkNamespace.start();
    kernel = new Kernel({ prefix: host.enter });
  });

  after(async () => {
    await host?.end();
  });

  /** Another process of this machine may be testing; that takes only a moment. */
  const possible = async () => {
    const probe = await waitFor('the turn', 30_000, async () => {
      const one = await probeDataPlane(kernel);
      return one.kind === 'impossible' && one.cause === 'other-daemon' ? undefined : one;
    });
    if (probe.kind === 'possible') probe.lock.close();
    return probe;
  };
  const links = async () => kernel.run('ip', ['-o', 'link']);

  it('finds the host’s features and leaves nothing behind', async () => {
    const before = await links();
    assert.equal((await possible()).kind, 'possible');
    await probeEncryption(kernel);
    assert.equal(await links(), before);
  });

  it('works after a previous one that was killed', async () => {
    const before = await links();
    const encryption = await probeEncryption(kernel);
    await kernel.ip(['link add shoal-trial type vxlan id 1 dstport 4789', 'link add shwgtrial type bridge']);
    assert.deepEqual(await possible().then(({ kind }) => kind), 'possible');
    assert.deepEqual(await probeEncryption(kernel), encryption);
    assert.equal(await links(), before);
  });
});

describe('the probe for br_netfilter', () => {
  /** A host without the module, on which `modprobe` works or does not. */
  class ModularKernel extends Kernel {
    readonly loaded: string[] = [];
    readonly #canLoad: boolean;

    constructor(canLoad: boolean) {
      super();
      this.#canLoad = canLoad;
    }

    override async nft(): Promise<void> {}

    override async run(tool: Tool, parameters: readonly string[]): Promise<string> {
      assert.equal(tool, 'modprobe');
      if (!this.#canLoad) throw new Error('modprobe: Operation not permitted');
      this.loaded.push(...parameters);
      return '';
    }

    override async settings(paths: readonly string[]): Promise<Map<string, string>> {
      const there = paths.filter(
        (path) => !path.startsWith('net/bridge/') || this.loaded.includes('br_netfilter'),
      );
      return new Map(there.map((path) => [path, '1']));
    }
  }

  it('loads the module, which engines from 27.3 on don’t', async () => {
    const kernel = new ModularKernel(true);
    assert.equal((await kernelRulesOf(kernel)).lacksBridgeFilter, false);
    assert.equal((await kernelRulesOf(kernel)).lacksBridgeFilter, false);
    assert.deepEqual(kernel.loaded, ['br_netfilter']);
  });

  it('does without when it can’t be loaded', async () => {
    assert.equal((await kernelRulesOf(new ModularKernel(false))).lacksBridgeFilter, true);
  });
});
