/** Tests an encrypted overlay network. All packets on the switch are captured for the network's whole lifetime. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { Network } from '../../../proto/objects/objects.ts';
import { ask, enterContainer, enterTask, serve } from '../clients/exchange.ts';
import { clientOf, formCluster, nodesSeenBy, runningTasks } from '../cluster.ts';
import { Lab, type LabHost, labMissing, repositoryRoot, waitFor } from '../lab.ts';
import { webServer } from '../requests.ts';
import { safety } from '../safety.ts';

const outsiderScript = `${repositoryRoot}/test/lab/networks/outsider.sh`;
const hiddenWords = 'HIDDEN-FROM-THE-WIRE';
const openWords = 'SEEN-ON-THE-WIRE';
/** The interval at which each node gets a new key. */
const rotation = ['--data-path-key-rotation', '8s'];

describe('lab: an encrypted network', () => {
  let lab: Lab;
  let capture: string;
  let capturePid: string;

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    lab = await Lab.up(3, 'shoal-lab-secret');
    // These are the rules of ufw with IPV6=no.
    await lab.host(2).exec('sh', '-c', 'ip6tables -P OUTPUT DROP && ip6tables -A OUTPUT -o lo -j ACCEPT');
    await formCluster(lab, 1, { flags: rotation });
    const nodes = await nodesSeenBy(lab.host(1));
    const label = 'shoal.dataplane.encryption';
    if (nodes.some((node) => node.Description.Engine.Labels[label] === undefined)) return this.skip();
    capture = `/var/lib/${lab.name}/capture.pcap`;
    const words = `tcpdump -i any -U -Z root -s 0 -w ${capture} udp >/dev/null 2>&1 & echo $!`;
    capturePid = (await lab.script('exec', 'sw', 'sh', '-c', words)).stdout.trim();
    await waitFor('the capture to begin', 20_000, () => readFileSync(capture).length > 0);
    await makeServices(lab.host(1));
  });

  after(async () => {
    await lab?.down();
  });

  async function makeServices(first: LabHost): Promise<void> {
    // A long heartbeat keeps a node from being marked down while its agent restarts on a busy machine.
    await first.shoal('swarm', 'update', '--dispatcher-heartbeat', '10s');
    const secret = ['--opt', 'encrypted', '--attachable', '--ipv6', 'secret'];
    await first.shoal('network', 'create', '-d', 'overlay', ...secret);
    await first.shoal('network', 'create', '-d', 'overlay', 'open');
    const create = (name: string, networks: string[], command: string[]) =>
      first.shoal(
        ...['service', 'create', '--name', name, '--mode', 'global', '--stop-grace-period', '1s'],
        ...networks.flatMap((network) => ['--network', network]),
        ...command,
      );
    await create('hidden', ['secret'], webServer(hiddenWords));
    await create('plain', ['open'], webServer(openWords));
    await create('probe', ['secret', 'open'], ['busybox:lab', 'sleep', '1000000']);
    for (const name of ['hidden', 'plain', 'probe']) {
      const all = async () => (await runningTasks(first, name)).length === lab.hosts.length;
      await waitFor(`${name} to run on every host`, 60_000, all);
    }
  }

  /** Sends `count` requests to the service from the task of `probe` on `host`. Returns the answers that differ from `words`. */
  async function failures(host: LabHost, service: string, words: string, count: number): Promise<string[]> {
    const filter = ['--filter', 'label=com.docker.swarm.service.name=probe'];
    const { stdout: id } = await host.engine('ps', '-q', ...filter);
    const script = `a=$(nslookup -type=a ${service}. | sed -n 's/^Address: //p' | head -1)
      for i in $(seq ${count}); do printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 8 $a 80 | tail -1 || echo failed; done`;
    const { stdout } = await host.engine('exec', id.split('\n')[0]!, 'sh', '-c', script);
    const answers = stdout.split('\n').slice(0, -1);
    return [...answers, ...Array<string>(Math.max(0, count - answers.length)).fill('nothing')].filter(
      (answer) => answer !== words,
    );
  }

  async function keysOf(host: LabHost): Promise<string[]> {
    const { stdout } = await host.exec('wg', 'show', 'all', 'public-key');
    return stdout.split('\n').filter(Boolean);
  }

  /** The number of captured packets that match. */
  async function captured(expression: string): Promise<number> {
    const { stdout } = await lab.script('exec', 'sw', 'tcpdump', '-n', '-r', capture, expression);
    return stdout.split('\n').filter(Boolean).length;
  }

  async function vxlanId(name: string): Promise<number> {
    const network = await clientOf(lab.host(1)).get<{ Options?: Record<string, string> } & Network>(
      `/networks/${name}`,
    );
    return Number(network.Options?.['com.docker.network.driver.overlay.vxlanid_list']);
  }

  it('works like an unencrypted network', async () => {
    for (const host of lab.hosts) {
      // A task counts as running shortly before its server listens.
      await waitFor('all servers to listen', 30_000, async () => {
        const [hidden, plain] = [
          await failures(host, 'hidden', hiddenWords, 3),
          await failures(host, 'plain', openWords, 3),
        ];
        return hidden.length + plain.length === 0;
      });
      assert.deepEqual(await failures(host, 'hidden', hiddenWords, 9), [], host.name);
      assert.deepEqual(await failures(host, 'plain', openWords, 9), [], host.name);
    }
  });

  /** Sends TCP and UDP requests between tasks and standalone containers, in both IP versions. Every answer has the secret text. */
  async function exchanges(from: LabHost): Promise<string[]> {
    const asked = ([4, 6] as const).flatMap((family) =>
      (['tcp', 'udp'] as const).flatMap((protocol) => [
        { to: 'tasks.hidden', family, protocol },
        { to: 'plain-h3', family, protocol },
      ]),
    );
    const answers = await ask(lab, await enterTask(from, 'probe'), asked);
    return answers.flatMap(({ servers, errors, addresses }, at) => {
      const names = Object.values(servers).flat();
      const isWhole =
        addresses.length === (asked[at]!.to === 'plain-h3' ? 1 : lab.hosts.length) &&
        names.length === addresses.length &&
        names.every((name) => name.startsWith(hiddenWords));
      return isWhole ? [] : [JSON.stringify([asked[at], servers, errors])];
    });
  }

  async function whole(from: LabHost): Promise<void> {
    await waitFor(`the network to be whole from ${from.name}`, 60_000, async () => {
      const missing = await exchanges(from);
      if (missing.length > 0) throw new Error(missing.join());
      return true;
    });
  }

  it('carries TCP and UDP for tasks and standalone containers, in both IP versions', async () => {
    for (const host of lab.hosts) {
      await serve(lab, await enterTask(host, 'hidden'), `${hiddenWords}-${host.name}`);
    }
    const third = lab.host(3);
    await third.docker(
      'run',
      '-d',
      '--name',
      'plain-h3',
      '--network',
      'secret',
      'busybox:lab',
      'sleep',
      '1000000',
    );
    await serve(lab, await enterContainer(third, 'plain-h3'), `${hiddenWords}-plain`);
    for (const host of lab.hosts) await whole(host);
  });

  it('loses no request while keys are rotated', async () => {
    const before = await Promise.all(lab.hosts.map(keysOf));
    await waitFor('new keys on every host', 60_000, async () => {
      const lost = await Promise.all(lab.hosts.map((host) => failures(host, 'hidden', hiddenWords, 30)));
      assert.deepEqual(lost.flat(), []);
      const now = await Promise.all(lab.hosts.map(keysOf));
      return now.every((keys, index) => !keys.some((key) => before[index]!.includes(key)));
    });
  });

  it('a node can’t reach a network without a task of its own, until the task’s node stops hearing the managers', async () => {
    const [first, holder, outsider] = lab.hosts as [LabHost, LabHost, LabHost];
    const networks = [
      { name: 'few-open', known: 'open', prefix: '10.91.0', flags: [] },
      { name: 'few-secret', known: 'secret', prefix: '10.92.0', flags: ['--opt', 'encrypted'] },
    ];
    for (const { name, prefix, flags } of networks)
      await first.shoal('network', 'create', '-d', 'overlay', '--subnet', `${prefix}.0/24`, ...flags, name);
    await first.shoal(
      ...[
        'service',
        'create',
        '--name',
        'few',
        '--constraint',
        `node.hostname==${holder.name}`,
        '--stop-grace-period',
        '1s',
      ],
      ...networks.flatMap(({ name }) => ['--network', name]),
      ...['busybox:lab', 'sleep', '1000000'],
    );
    const task = JSON.stringify(await runningTasks(first, 'few'));
    const ping = async () => {
      const results: string[] = [];
      for (const { name, known, prefix } of networks) {
        const address = new RegExp(`"Addresses":\\["(${prefix}\\.\\d+)`).exec(task)![1]!;
        const ids = [await vxlanId(known), await vxlanId(name)].map(String);
        results.push(
          (await outsider.exec(outsiderScript, ...ids, `${prefix}.250/24`, address)).stdout.trim(),
        );
      }
      return results.join();
    };
    assert.equal(await ping(), 'silent,silent');

    // A node whose daemon hangs can't learn that a replaced client has joined the network on another node.
    await holder.whileShoaldHangs(() =>
      waitFor('the task to answer any node', 30_000, async () => (await ping()) === 'answered,answered'),
    );
    await waitFor('the networks to be closed again', 30_000, async () => (await ping()) === 'silent,silent');
    await first.shoal('service', 'rm', 'few');
  });

  it('keeps working after the agent is killed and restarted', async () => {
    const host = lab.host(2);
    await host.killShoald('SIGKILL');
    await host.startShoald({ flags: rotation });
    await waitFor('the network to be whole', 60_000, async () => {
      return (await failures(lab.host(1), 'hidden', hiddenWords, 6)).length === 0;
    });
  });

  it('works again after its WireGuard interfaces are deleted', async () => {
    const host = lab.host(2);
    for (const name of ['shwg0', 'shwg1']) await host.exec('ip', 'link', 'delete', name).catch(() => {});
    await waitFor('the network to heal', 60_000, async () => {
      return (await failures(host, 'hidden', hiddenWords, 6)).length === 0;
    });
  });

  it('works again after wireguard-go hangs', async () => {
    const host = lab.host(2);
    // A kernel with WireGuard needs no such process.
    const { stdout: stopped } = await host.exec('sh', '-c', 'pkill -e -STOP -x wireguard-go || true');
    await waitFor('the repair to be reported', 60_000, async () => {
      const repairs = (await nodesSeenBy(lab.host(1))).flatMap(({ Repairs = [] }) => Repairs);
      return stopped === '' || repairs.some(({ Part }) => Part === 'wireguard');
    });
    await whole(host);
    const sinceRepair = readFileSync(host.logPath, 'utf8').split('"part":"wireguard"').slice(1).join('');
    assert.doesNotMatch(sinceRepair, /"interfaces"/);
  });

  it('recovers after WireGuard is stopped and all rules are flushed', async () => {
    const host = lab.host(1);
    // Even without our rules, unencrypted packets must have no route.
    // The engine's NAT rules are put back: without them the node is impaired, and its tasks leave the DNS answers.
    const flush = 'nat=$(iptables-save -t nat) && nft flush ruleset && echo "$nat" | iptables-restore';
    await host.exec('sh', '-c', flush);
    await lab.script('firewall', host.name);
    await host.exec('sh', '-c', 'for n in shwg0 shwg1; do ip link set $n down 2>/dev/null; done; true');
    await host.exec('sh', '-c', 'kill -9 $(pidof wireguard-go) 2>/dev/null; true');
    await exchanges(lab.host(2));
    await exchanges(host);
    await whole(lab.host(2));
  });

  it('works again after a host’s engine and agent are killed during key rotation', async () => {
    const host = lab.host(2);
    await lab.script('crash', host.name);
    const asked = exchanges(lab.host(1));
    await host.killShoald('SIGKILL');
    await lab.script('start', host.name);
    await host.startShoald({ flags: rotation });
    await asked;
    await waitFor('the network to carry again', 90_000, async () => {
      return (await failures(lab.host(1), 'hidden', hiddenWords, 6)).length === 0;
    });
  });

  it('sends no unencrypted packet on the wire', async () => {
    await lab.script('exec', 'sw', 'kill', capturePid);
    const inClear = async (name: string) =>
      captured(`udp port 4789 and udp[12:4] = ${(await vxlanId(name)) * 256}`);
    assert.ok((await vxlanId('secret')) > 0);
    safety.equal(await inClear('secret'), 0);
    assert.ok((await inClear('open')) > 0, 'the capture sees an open network');
    assert.ok((await captured('udp portrange 51840-51841')) > 0, 'the capture sees the encrypted packets');
    const bytes = readFileSync(capture, 'latin1');
    assert.ok(bytes.includes(openWords));
    safety.ok(!bytes.includes(hiddenWords));
  });

  it('leaving the cluster removes every trace of the network from the host', async () => {
    const leaving = lab.host(3);
    await leaving.shoal('swarm', 'leave');
    const { stdout } = await leaving.exec('ip', '-o', 'link');
    assert.ok(!/shwg|vx\d/.test(stdout), stdout);
  });
});
