/** Tests the complete ruleset with the nft of each Debian release. deploy/setup.sh unpacks the releases that are not installed. */
import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { machine, tmpdir } from 'node:os';
import { join } from 'node:path';
import { probeKernelRules } from '../../../../agent/network/capability-probe.ts';
import type { DesiredDataPlane } from '../../../../agent/network/desired-state.ts';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { readKernelCounters } from '../../../../agent/network/nftables/kernel-counters.ts';
import { parseRuleset, rulesetCommands } from '../../../../agent/network/nftables/nft-syntax.ts';
import { listRuleset } from '../../../../agent/network/nftables/rule-sync.ts';
import { buildRuleset, type RulesetOptions } from '../../../../agent/network/nftables/ruleset.ts';
import { repositoryRoot } from '../../../lab/lab.ts';
import { here, network, sample } from '../desired-objects.ts';
import { NetworkNamespace } from '../network-namespace.ts';

/** A state that needs every kind of rule: both families, weights, bound ports, peers that return replies, two ingress networks, a peer behind NAT, and encrypted and internal networks. */
const complete: DesiredDataPlane = {
  ...sample,
  networks: [
    {
      ...sample.networks[0]!,
      subnets: ['10.60.1.0/24', 'fd00:60:1::/64'],
      peers: sample.networks[0]!.peers.map((peer, index) => ({
        ...peer,
        gateways: [`10.60.1.${252 + index}`, `fd00:60:1::${252 + index}`],
        returnsReplies: true,
      })),
    },
    sample.networks[1]!,
    network(4100, {
      isIngress: true,
      keepsTasksApart: true,
      peers: [{ ...sample.networks[0]!.peers[0]!, gateways: ['10.60.4.252'], returnsReplies: true }],
    }),
    network(4099, {
      isEncrypted: true,
      isInternal: true,
      maxSegment: 1310,
      peers: [{ ...sample.networks[0]!.peers[0]!, addresses: ['192.0.2.2', '192.168.1.2'] }],
    }),
  ],
  services: [
    ...sample.services,
    {
      ...sample.services[0]!,
      id: 'weighted',
      confinedAddresses: ['10.60.1.10', 'fd00:60:1::10'],
      networks: [{ networkId: 'net4098', virtualAddresses: ['10.60.2.4', 'fd00:60:2::4'], aliases: [] }],
      ports: [
        { name: '', protocol: 'tcp', targetPort: 80, publishedPort: 8082 },
        { name: '', protocol: 'tcp', targetPort: 80, publishedPort: 8083, address: '127.0.0.1' },
        { name: '', protocol: 'udp', targetPort: 80, publishedPort: 8083, address: 'fd00::1' },
      ],
      endpoints: sample.services[0]!.endpoints.map((one, index) => ({ ...one, weight: 1 + 8 * index })),
    },
  ],
};

/** A script that runs the nft in `root` with the libraries there. */
function launcher(root: string): string {
  const libraries = join(root, 'usr/lib', `${machine()}-linux-gnu`);
  return `#!/bin/sh\nexec ${libraries}/ld-linux-*.so.? --library-path ${libraries} ${root}/usr/sbin/nft "$@"\n`;
}

for (const [release, suite] of [
  ['this machine', undefined],
  ['Debian 13', 'trixie'],
  ['Debian testing', 'forky'],
] as const) {
  describe(`the nft of ${release}`, () => {
    let host: NetworkNamespace;
    let kernel: Kernel;
    let folder: string;
    let options: RulesetOptions;

    before(async function () {
      const root = suite && join(repositoryRoot, 'deploy/engine', `nft-${suite}`);
      if (process.getuid?.() !== 0 || (root && !existsSync(join(root, 'complete')))) return this.skip();
      folder = mkdtempSync(join(tmpdir(), 'shoal-nft-'));
      if (root) writeFileSync(join(folder, 'nft'), launcher(root), { mode: 0o755 });
      host = await NetworkNamespace.start();
      kernel = new Kernel({ prefix: [...host.enter, 'env', `PATH=${folder}:${process.env.PATH}`] });
      options = { ...(await probeKernelRules(kernel)), nodeId: here };
    });

    after(async () => {
      await host?.end();
      if (folder) rmSync(folder, { recursive: true });
    });

    async function difference(state: DesiredDataPlane, of = options): Promise<string[]> {
      return rulesetCommands(parseRuleset(await kernel.run('nft', listRuleset)), buildRuleset(state, of));
    }

    it('loads the complete ruleset, and lists it back unchanged', async () => {
      assert.ok(options.tcpTimeouts, 'timeouts are supported');
      for (const state of [complete, sample, complete]) {
        for (const of of [options, { ...options, lacksBridgeFilter: true }]) {
          await kernel.nft(await difference(state, of));
          assert.deepEqual(await difference(state, of), []);
        }
      }
    });

    it('names the command that failed', async () => {
      await assert.rejects(kernel.nft(['add table inet other', 'add chain inet other accept']), {
        message: /^nft: Error: syntax error.*, in: add chain inet other accept$/,
      });
    });

    it('reports the counters', async () => {
      await kernel.nft(['delete table inet shoal', 'add table inet shoal']);
      await kernel.nft(['add counter inet shoal shoal_refused { packets 7 bytes 7; }']);
      assert.equal((await readKernelCounters(kernel)).drops.refused, 7);
    });

    it('replaces a table in which an object’s name is an nft keyword', async () => {
      const timeout = {
        family: 'inet',
        table: 'shoal',
        name: 'vxlan',
        protocol: 'udp',
        policy: { replied: 1 },
      };
      await kernel.run(
        'nft',
        ['-j', '-f', '-'],
        JSON.stringify({ nftables: [{ add: { 'ct timeout': timeout } }] }),
      );
      await kernel.nft(await difference(complete));
      assert.deepEqual(await difference(complete), []);
    });
  });
}
