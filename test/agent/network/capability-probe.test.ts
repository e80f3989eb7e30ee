import assert from 'node:assert/strict';
import { probeDataPlane, probeKernelRules } from '../../../agent/network/capability-probe.ts';
import { Kernel, type Tool } from '../../../agent/network/kernel/kernel.ts';
import { rulesetCommands } from '../../../agent/network/nftables/nft-syntax.ts';
import { buildRuleset } from '../../../agent/network/nftables/ruleset.ts';
import { probeEncryption } from '../../../agent/network/overlay/wireguard-keys.ts';
import { waitFor } from '../../lab/lab.ts';
import { here, sample } from './desired-objects.ts';
import { NetworkNamespace } from './network-namespace.ts';

describe('the probe of a host’s networking capabilities', function () {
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

  /** Another process on this machine may be running the same probe, which takes only a moment. */
  const possible = async (probed = kernel) => {
    const probe = await waitFor('the turn', 30_000, async () => {
      const one = await probeDataPlane(probed);
      return one.kind === 'impossible' && one.cause === 'other-daemon' ? undefined : one;
    });
    if (probe.kind === 'possible') probe.lock.close();
    return probe;
  };
  const links = async () => kernel.run('ip', ['-o', 'link']);

  it('detects the host’s features and cleans up afterwards', async () => {
    const before = await links();
    assert.equal((await possible()).kind, 'possible');
    await probeEncryption(kernel);
    assert.equal(await links(), before);
  });

  it('reports a kernel that can’t end connections', async () => {
    // The probe's own connection is outside of this namespace, so `ss` has to run there.
    class UnableKernel extends Kernel {
      override run(tool: Tool, words: readonly string[], input?: string): Promise<string> {
        if (tool !== 'ss') return super.run(tool, words, input);
        return new Kernel().run(
          tool,
          words.map((word) => word.replace('-K', '-')),
        );
      }
    }
    const probe = await possible(new UnableKernel({ prefix: host.enter }));
    assert.ok(probe.kind === 'possible');
    assert.match(probe.limits.find(({ cause }) => cause === 'socket-destroy')!.reason, /INET_DIAG_DESTROY/);
  });

  it('succeeds after a previous probe was killed', async () => {
    const before = await links();
    const encryption = await probeEncryption(kernel);
    await kernel.ip(['link add shoal-trial type vxlan id 1 dstport 4789', 'link add shwgtrial type bridge']);
    assert.deepEqual(await possible().then(({ kind }) => kind), 'possible');
    assert.deepEqual(await probeEncryption(kernel), encryption);
    assert.equal(await links(), before);
  });
});

describe('the probe for br_netfilter', () => {
  /** Simulates a host on which the module is not loaded, and `modprobe` either works or fails. */
  class ModularKernel extends Kernel {
    readonly loaded: string[] = [];
    readonly #canLoad: boolean;

    constructor(canLoad: boolean) {
      super();
      this.#canLoad = canLoad;
    }

    override async nft(_commands: readonly string[]): Promise<void> {}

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

  it('loads the module, because engines from 27.3 on don’t load it', async () => {
    const kernel = new ModularKernel(true);
    assert.equal((await probeKernelRules(kernel)).lacksBridgeFilter, false);
    assert.equal((await probeKernelRules(kernel)).lacksBridgeFilter, false);
    assert.deepEqual(kernel.loaded, ['br_netfilter']);
  });

  it('names no conntrack zone in the rules of a kernel that refuses zones', async () => {
    const kernel = new ModularKernel(true);
    kernel.nft = async (commands) => {
      if (commands.some((command) => / ct (original )?zone /.test(command)))
        throw new Error('Operation not supported');
    };
    const options = { ...(await probeKernelRules(kernel)), nodeId: here };
    assert.equal(options.lacksZones, true);
    await kernel.nft(rulesetCommands(new Map(), buildRuleset(sample, options)));
  });

  it('reports that the bridge filter is missing when the module can’t be loaded', async () => {
    assert.equal((await probeKernelRules(new ModularKernel(false))).lacksBridgeFilter, true);
  });
});
