/**
 * Measures the throughput from a task to a service on another host, in a cluster that encrypts all traffic. The peer is a plain WireGuard tunnel between
 * the same hosts, with the same implementation of WireGuard. The two are measured alternately.
 */
import { enterTask } from '../../lab/clients/exchange.ts';
import { formCluster } from '../../lab/cluster.ts';
import { type Lab, type LabHost, waitFor } from '../../lab/lab.ts';
import { labWithOwnKernels, ownKernelsMissing } from '../../lab/power/own-kernels.ts';
import { create, idle } from '../../lab/requests.ts';
import { type BenchOptions, isTiny, sized } from '../bench-options.ts';
import { labUp } from '../measured-cluster.ts';
import type { Metric } from '../report.ts';
import { type StreamResult, streamProgram } from './stream.ts';

const defaultRuns = 11;
const askMs = sized(200, 50);
const tunnelPort = 51_900;

/** The usual hosts have the machine's kernel, and often only wireguard-go. User-mode Linux always has WireGuard. */
export async function encryptedPaths(options: BenchOptions): Promise<Metric[]> {
  const usual = await encryptedPath('wireguard', await labUp(2), options);
  if (isTiny || ownKernelsMissing()) return [usual];
  return [usual, await encryptedPath('kernel-wireguard', await labUp(2, labWithOwnKernels), options)];
}

async function encryptedPath(
  peerName: string,
  lab: Lab,
  { runs = defaultRuns, progress }: BenchOptions,
): Promise<Metric> {
  try {
    const [near, far] = [lab.host(1), lab.host(2)];
    await lab.allow(`${tunnelPort}/udp`);
    near.encryptsByDefault = true;
    await formCluster(lab, 1);
    await near.shoal('swarm', 'update', '--dispatcher-heartbeat', '10s');
    await near.shoal('network', 'create', '-d', 'overlay', 'net');
    for (const { name } of lab.hosts)
      await create(near, name, '--network', 'net', '--constraint', `node.hostname==${name}`, ...idle);
    const [inClient, inServer] = [await enterTask(near, near.name), await enterTask(far, far.name)];
    await makeTunnel(near, far);
    for (const enter of [inServer, ['exec', far.name]]) {
      const serve = `${process.execPath} ${streamProgram} serve 80 >/dev/null 2>&1 &`;
      await lab.script(...enter, 'sh', '-c', serve);
    }
    const format = '{{(index .Endpoint.VirtualIPs 0).Addr}}';
    const [virtual = ''] = (await near.shoal('service', 'inspect', '-f', format, far.name)).stdout.split('/');
    const measure = async (enter: readonly string[], address: string) => {
      const { stdout } = await lab.script(
        ...enter,
        process.execPath,
        streamProgram,
        'ask',
        address,
        '80',
        `${askMs}`,
        '3',
      );
      return (JSON.parse(stdout) as StreamResult).megabytesPerSecond;
    };
    const sides = {
      ours: () => measure(inClient, virtual),
      peer: () => measure(['exec', near.name], '192.0.2.2'),
    };
    for (const side of Object.values(sides)) await waitFor('the server to answer', 120_000, side);
    const [ours, peer]: [number[], number[]] = [[], []];
    for (let run = 0; run < runs; run += 1) {
      ours.push(await sides.ours());
      peer.push(await sides.peer());
      progress(
        `encrypted: ${ours.at(-1)!.toFixed(0)} MB/s, plain ${peerName}: ${peer.at(-1)!.toFixed(0)} MB/s`,
      );
    }
    const limit = { kind: 'ratio-least', atLeast: 0.85 } as const;
    return { name: `encrypted-against-${peerName}-megabytesPerSecond`, unit: 'MB/s', ours, peer, limit };
  } finally {
    await lab.down();
  }
}

/** Connects 192.0.2.1 on the first host with 192.0.2.2 on the second, with the MTU that wg-quick would choose. */
async function makeTunnel(...hosts: [LabHost, LabHost]): Promise<void> {
  const keys: string[] = [];
  for (const [at, host] of hosts.entries()) {
    const script = `ip link add plain type wireguard 2>/dev/null || wireguard-go plain >/dev/null 2>&1
      wg genkey | wg set plain listen-port ${tunnelPort} private-key /dev/stdin
      ip address add 192.0.2.${at + 1}/24 dev plain; ip link set plain mtu 1420 up
      iptables -A INPUT -i plain -j ACCEPT; wg show plain public-key`;
    keys.push((await host.exec('sh', '-ec', script)).stdout.trim());
  }
  for (const [at, host] of hosts.entries()) {
    const endpoint = `${hosts[1 - at]!.address}:${tunnelPort}`;
    await host.exec(
      'wg',
      'set',
      'plain',
      'peer',
      keys[1 - at]!,
      'endpoint',
      endpoint,
      'allowed-ips',
      '192.0.2.0/24',
    );
  }
}
