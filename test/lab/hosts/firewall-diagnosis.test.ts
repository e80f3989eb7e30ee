/**
 * Tests `doctor` and `network trace` against firewalls that shoald can't open itself. Each fault is caused on h2, found by real
 * queries and connections, and repaired by the command that `doctor` prints.
 */
import assert from 'node:assert/strict';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import { formCluster } from '../cluster.ts';
import { Lab, type LabHost, labMissing, type Output, waitFor } from '../lab.ts';
import { create, waitForRunning, webServer } from '../requests.ts';

describe('lab: diagnosis of firewalls', function () {
  this.timeout(300_000);
  let lab: Lab;
  let h1: LabHost;
  let h2: LabHost;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-firewall-diagnosis');
    [h1, h2] = [lab.host(1), lab.host(2)];
    await formCluster(lab, 1);
    await h1.shoal('swarm', 'update', '--dispatcher-heartbeat', '5s');
    await h1.shoal('network', 'create', '-d', 'overlay', 'plain');
    await h1.shoal('network', 'create', '-d', 'overlay', '--opt', 'encrypted', 'secret');
    const everywhere = ['--mode', 'global', '--stop-grace-period', '1s'];
    await create(h1, 'web', ...everywhere, '--network', 'plain', '-p', '8080:80', ...webServer());
    await create(h1, 'vault', ...everywhere, '--network', 'secret', ...webServer());
    await waitForRunning(h1, 'web', 2);
    await waitForRunning(h1, 'vault', 2);
    await waitUntilHealthy();
  });

  after(async () => {
    await lab?.down();
  });

  const run = (...words: string[]): Promise<Output & { code?: number }> =>
    h1.shoal(...words).catch((error) => error);
  const trace = (...words: string[]) => run('network', 'trace', ...words);
  const onH2 = (script: string) => h2.exec('sh', '-ec', script);

  /** Repairs are left out, because they are listed for minutes. */
  async function findings(): Promise<Finding[]> {
    const { stdout, stderr } = await run('doctor', '--format', 'json');
    return (JSON.parse(stdout || assert.fail(stderr)) as Finding[]).filter(({ kind }) => kind !== 'repair');
  }

  function waitUntilHealthy(): Promise<boolean> {
    return waitFor('doctor to find nothing', 90_000, async () => {
      assert.deepEqual(await findings(), []);
      return true;
    });
  }

  /** Expects exactly these findings for h2, and runs each finding's printed command. */
  async function repair(...expected: RegExp[]): Promise<void> {
    // A self-test passes a few seconds after its fault has ended.
    const found = await waitFor('no other finding', 60_000, async () => {
      const all = await findings();
      assert.ok(all.length <= expected.length, JSON.stringify(all, undefined, 2));
      return all;
    });
    assert.equal(found.length, expected.length, JSON.stringify(found, undefined, 2));
    for (const [at, { where, what, advice }] of found.entries()) {
      assert.match(`${where}: ${what}`, expected[at]!);
      assert.equal(advice[0]!.Host, 'h2');
      await onH2(advice[0]!.Command!);
    }
  }

  /** Runs `test` while h2 has a table with one chain that drops everything except what `rules` accept. */
  async function withDroppingChain(hook: string, rules: string, test: () => Promise<void>): Promise<void> {
    const chain = `type filter hook ${hook} priority 0; policy drop; ${rules}`;
    await h2.exec('nft', `add table inet host; add chain inet host ${hook} { ${chain} }`);
    try {
      await test();
    } finally {
      await h2.exec('nft', 'delete table inet host');
    }
  }

  it('a trace reports a working path after a real DNS query and real connections, also through WireGuard', async () => {
    for (const name of ['web', 'vault']) {
      const { stdout, code } = await trace(`${name}.h2`, `${name}:80`);
      assert.equal(code, undefined, stdout);
      assert.match(stdout, /· h2: a DNS query for \w+ from the task to [\d.]+ was answered with [\d.]+$/m);
      assert.equal(stdout.match(/a TCP connection from the task to \S+:80 was accepted/g)?.length, 3, stdout);
      assert.equal(stdout.match(/✔/g)?.length, 2, stdout);
    }
    const { stdout } = await trace('h2:8080');
    assert.match(stdout, /· h1: a TCP connection from this host to 10\.77\.0\.12:8080 was accepted/);
    assert.equal(stdout.match(/✔/g)?.length, 2, stdout);
  });

  it('doctor reports no host problem while tasks start and stop', async () => {
    await h1.shoal('network', 'create', '-d', 'overlay', 'busy');
    const restarting = ['--restart-delay', '100ms', 'busybox:lab', 'sleep', '2'];
    await create(h1, 'brief', '--mode', 'global', '--network', 'busy', ...restarting);
    try {
      // Tasks that exit repeatedly are a problem of their service, not of the hosts.
      const ofHosts = async () => (await findings()).filter(({ where }) => where !== 'service brief');
      for (let count = 0; count < 6; count += 1) assert.deepEqual(await ofHosts(), []);
    } finally {
      await h1.shoal('service', 'rm', 'brief');
    }
  });

  it('doctor prints the missing rules when an nftables input chain drops vxlan, DNS queries and tunnelled packets', async () => {
    const rules = 'iif lo accept; ct state established,related accept; tcp dport 2377 accept;';
    await withDroppingChain('input', `${rules} udp dport { 51840, 51841 } accept;`, async () => {
      // A query that happens to get the source port of an earlier one would pass as established. Without entries, the command fails.
      await onH2('conntrack -D -p udp --dport 53 || true');
      const { stdout, code } = await trace('web.h2', 'web:80');
      assert.match(
        stdout,
        /✘ h2: a DNS query for web from the task to \S+ (got no answer|was answered with an error)/,
      );
      assert.match(stdout, /^The connection reaches 0 of 2 tasks\.$/m);
      assert.equal(code, 1);
      await repair(
        /^h2: 4789\/udp \(vxlan.* from h1$/,
        /^h2: DNS queries of its tasks get no answer, because the nftables chain "inet host input" drops the queries; this affects the networks .*plain, secret$/,
      );
      await repair(
        /^h2: connections between its tasks and those on h1 fail, .* traffic from the WireGuard tunnels; .* network secret$/,
      );
      await waitUntilHealthy();
    });
  });

  it('doctor prints the missing rule when an nftables output chain drops IPv6, which the tunnels carry', async () => {
    await withDroppingChain('output', 'meta nfproto ipv4 accept;', async () => {
      await repair(/^h2: .* "inet host output" drops traffic to the WireGuard tunnels; .* network secret$/);
      await waitUntilHealthy();
    });
  });

  it('doctor prints the missing rules when an nftables forward chain drops everything', async () => {
    await withDroppingChain('forward', '', async () => {
      await waitFor('h1 to avoid the task on h2', 60_000, async () =>
        /no new connections .* failed a self-test/.test((await trace('web.h1', 'web:80')).stdout),
      );
      const { stdout } = await trace('web.h1', 'web:80');
      assert.match(stdout, /✘ web\S* \S+ on h2(\n {6}.*)*\n {6}✘ h1: a TCP connection .* got no answer/);
      assert.match(stdout, /^The connection reaches 1 of 2 tasks\.$/m);
      await repair(
        /^h2: .*its tasks and those on h1 fail, .* "inet host forward" drops forwarded.*plain, secret$/,
      );
      await waitUntilHealthy();
    });
  });

  for (const target of ['DROP', 'REJECT']) {
    it(`a ${target} rule in DOCKER-USER is named as the cause of blocked traffic between tasks`, async () => {
      await onH2(
        `iptables -I DOCKER-USER ! -s 192.0.2.0/24 -j ${target}; iptables -I DOCKER-USER -s 192.0.2.1 -j DROP`,
      );
      try {
        await repair(new RegExp(`^h2: .*on h1 fail, .* rule "-A DOCKER-USER ! -s 192.0.2.0/24 -j ${target}`));
        await waitUntilHealthy();
        // The published port stays closed, as the administrator intends.
        const { stdout, code } = await trace('h2:8080');
        assert.match(stdout, /✘ h1: a TCP connection from this host to \S+:8080 (got no answer|was refused)/);
        assert.equal(code, 1);
      } finally {
        await onH2('iptables -F DOCKER-USER');
      }
    });
  }

  it('doctor reports that the engine’s NAT rules are missing after the ruleset was flushed', async () => {
    await h2.exec('nft', 'flush', 'ruleset');
    await waitFor('only the NAT rules to be missed', 90_000, async () => {
      const [found, ...others] = await findings();
      assert.deepEqual(others, []);
      assert.match(
        `${found?.where}: ${found?.what}`,
        /^h2: .* the engine’s NAT rules for .*plain.* are missing/,
      );
      assert.match(found?.remedy ?? '', /^to create them again, on h2: systemctl restart docker$/m);
      return true;
    });
    await lab.script('crash', 'h2');
    await lab.script('start', 'h2');
    await waitUntilHealthy();
  });
});
