/** Causes each fault, checks that `shoal doctor` finds it, and repairs it. The cluster grows from h1 to three managers. */
import assert from 'node:assert/strict';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import { engineDiskLabel } from '../../../proto/objects/node-labels.ts';
import { nodesSeenBy } from '../cluster.ts';
import { library, ownClock } from '../fault-run/daemons.ts';
import { Lab, type LabHost, labMissing, type Output, type ShoaldOptions, waitFor } from '../lab.ts';
import { create, idle, waitForRunning } from '../requests.ts';
import {
  addImage,
  engineDirectory,
  serveAsOldEngine,
  setClock,
  useSmallDisk,
  withoutVxlan,
} from './host-faults.ts';

describe('lab: shoal doctor', function () {
  this.timeout(300_000);
  let lab: Lab;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;

  before(async function () {
    if (labMissing() || library === undefined) return this.skip();
    lab = await Lab.up(3, 'shoal-doctor');
    [h1, h2, h3] = [lab.host(1), lab.host(2), lab.host(3)];
    await useSmallDisk(lab, h2);
    setClock(h1, '+0');
    await Promise.all([h1.startShoald({ environment: ownClock(h1) }), h2.startShoald()]);
  });

  after(async () => {
    await lab?.down();
  });

  /** Waits until doctor reports exactly the expected findings, each as `WHERE: WHAT → REMEDY`. */
  function finds(expected: readonly RegExp[], manager = h1): Promise<Finding[]> {
    return waitFor(`the findings [${expected}]`, 60_000, async () => {
      const ended: Output & { code?: number } = await manager
        .shoal('doctor', '--format', 'json')
        .catch((error) => error);
      const findings: Finding[] = JSON.parse(ended.stdout || assert.fail(ended.stderr));
      const lines = findings.map(({ where, what, remedy }) => `${where}: ${what} → ${remedy}`);
      assert.equal(lines.length, expected.length, lines.join('\n'));
      for (const [at, pattern] of expected.entries()) assert.match(lines[at]!, pattern);
      assert.equal(ended.code ?? 0, Math.min(expected.length, 1));
      return findings;
    });
  }

  /** Runs the command of each finding's first remedy. */
  async function follow(findings: readonly Finding[]): Promise<void> {
    for (const { advice } of findings) {
      const { Host, Command = assert.fail('no command') } = advice[0]!;
      if (Host) await lab.host(Number(Host.slice(1))).exec('sh', '-c', Command);
      else await h1.shoal(...Command.split(' ').slice(1));
    }
  }

  async function joinArguments(): Promise<string[]> {
    const { stdout } = await h1.shoal('swarm', 'join-token', '-q', 'worker');
    return ['swarm', 'join', '--token', stdout.trim(), `${h1.address}:2377`];
  }

  async function restart(host: LabHost, options: ShoaldOptions = {}): Promise<void> {
    await host.killShoald('SIGTERM');
    await host.startShoald(options);
  }

  const firewall = (host: LabHost, rule: string) => host.exec('iptables', '-w', ...rule.split(' '));

  it('finds a root certificate that expires soon', async () => {
    await h1.shoal('swarm', 'init', '--advertise-addr', h1.address);
    // The root certificate is valid for 7,300 days.
    setClock(h1, '+7270d');
    await restart(h1, { environment: ownClock(h1) });

    await follow(
      await finds([
        /^cluster: the root certificate expires at .* UTC → to replace it: shoal swarm ca --rotate$/,
      ]),
    );
    await finds([]);
    await h1.shoal('swarm', 'leave', '--force');
    setClock(h1, '+0');
  });

  it('finds a worker’s wrong clock and overdue certificate, and renews the certificate with --fix', async () => {
    await h1.shoal('swarm', 'init', '--advertise-addr', h1.address, '--cert-expiry', '1h');
    await h2.shoal(...(await joinArguments()));
    await finds([]);

    await h1.shoal('swarm', 'update', '--cert-expiry', '2160h');
    // Advances only the manager's clock, so that the worker sees no reason to renew its certificate.
    setClock(h1, '+52m');
    const { stdout } = await h1.shoal('doctor').catch((error) => error);
    assert.match(
      stdout,
      /^h2: its certificate expires at .* not been renewed\n {4}→ to renew it: shoal doctor --fix$/m,
    );
    const fixed = await h1.shoal('doctor', '--fix').catch((error) => error);
    assert.match(fixed.stderr, /h2: renewing its certificate/);
    await finds([
      /^h2: its clock is 5[12]m.* behind the cluster’s → to synchronize it, on h2: timedatectl set-ntp true\n.* systemd-timesyncd$/,
    ]);
    setClock(h1, '+0');
    await finds([]);
  });

  it('finds a user’s certificate that expires soon', async () => {
    await h1.shoal('user', 'create', 'ci', '--role', 'view', '--expiry', '72h', '-o', `${h1.dataDir}.first`);
    await finds([
      /^user ci: its certificate expires in 3 days → to issue a new certificate and revoke the old one: shoal user renew ci$/m,
    ]);
    await h1.shoal('user', 'renew', 'ci', '-o', `${h1.dataDir}.second`);
    await finds([]);
  });

  it('finds a missing kernel module and an outdated engine', async () => {
    const socket = `${h2.dockerSocket}.old`;
    const server = serveAsOldEngine(h2, socket);
    try {
      await restart(h2, { environment: withoutVxlan(h2), flags: ['--engine', `unix://${socket}`] });
      await finds([
        /^h2: its Docker Engine is 19\..*upgrade the package docker-ce or docker.io on h2/s,
        /^h2: .*can't create vxlan.* → to install what is missing, on h2: modprobe vxlan && systemctl restart shoald$/s,
      ]);
    } finally {
      await restart(h2);
      server.close();
    }
    await finds([]);
  });

  it('finds a blocked port on a stock Docker Engine, and says which checks are skipped on such engines', async () => {
    const oneManager = /^cluster: there is one manager/;
    await h3.engine(...(await joinArguments()));
    await firewall(h3, '-I INPUT -p tcp --dport 7946 -j REJECT');
    await follow((await finds([oneManager, /^h3: 7946\/tcp .* from h1 →/])).slice(1));
    await finds([oneManager]);
    await assert.rejects(h1.shoal('doctor'), /not checked on stock engines.*: h3/);
    await h3.engine('swarm', 'leave');
    await finds([oneManager, /^h3: it is down.*shoal node rm h3$/s]);
    await h1.shoal('node', 'rm', 'h3');
  });

  it('finds an even number of managers', async () => {
    await h3.startShoald();
    await h3.shoal(...(await joinArguments()));
    await h1.shoal('node', 'promote', 'h2');
    await follow(
      await finds([/^cluster: there are 2 managers.* → add a third manager: shoal node promote h3$/]),
    );
    await finds([], h3);
  });

  it('finds blocked manager, vxlan and WireGuard ports, and reports the blocked direction', async () => {
    await h1.shoal('network', 'create', '-d', 'overlay', '--opt', 'encrypted', 'secret');
    // This service makes two nodes use the overlay's ports. The third node has no peers and doesn't use those ports.
    await create(
      h1,
      'web',
      '--mode',
      'global',
      '--constraint',
      'node.hostname!=h3',
      '--network',
      'secret',
      ...idle,
    );
    await waitForRunning(h1, 'web', 2);
    await firewall(h3, `-I INPUT -p tcp --syn --dport 2377 -s ${h2.address} -j DROP`);
    await firewall(h2, '-I INPUT -p udp --dport 4789 -j DROP');
    await firewall(h1, `-I INPUT -p udp --dport 51841 -s ${h3.address} -j REJECT`);
    await firewall(h3, `-A OUTPUT -p udp --dport 51840 -d ${h2.address} -j DROP`);
    const outgoing = /^h2: 51840\/udp \(WireGuard.* from h3 →/;
    await follow(
      await finds(
        [
          /^h3: 2377\/tcp .* from h2 →/,
          /^h2: 4789\/udp \(vxlan.* from h1, h3 →/,
          outgoing,
          /^h1: 51841\/udp .* from h3 →/,
        ],
        h3,
      ),
    );
    await finds([outgoing]);
    await firewall(h3, '-F OUTPUT');
    await finds([]);
    assert.doesNotMatch((await h2.exec('nft', 'list', 'tables')).stdout, /probes/);
  });

  it('finds a nearly full disk, and --fix removes only untagged images that no service uses', async () => {
    const needed = await addImage(h2, 0);
    await create(h1, 'by-id', '--replicas', '0', needed);
    await addImage(h2, 0, 'tagged:1');
    const unused = await addImage(h2, 20);
    await h2.exec('fallocate', '-l', '67M', `${engineDirectory(h2)}/ballast`);
    await finds([/^h2: the disk of .*docker is \d\d % full.*shoal swarm update --cleanup-after/s]);
    // Waits before the removal. The node opens a new session to report its full disk, which would interrupt the removal and lose the count of removed
    // images.
    await waitFor('h2 to report its full disk', 60_000, async () => {
      const node = (await nodesSeenBy(h3)).find(({ Description }) => Description.Hostname === 'h2');
      return node?.Description.Engine.Labels[engineDiskLabel] !== undefined;
    });
    const { stdout, stderr } = await h3.shoal('doctor', '--fix');
    assert.match(stderr, /h2: unused untagged images removed: 1$/m);
    await assert.rejects(h2.engine('image', 'inspect', unused), /No such image/);
    assert.match(stdout, /^nothing found on 3 nodes/);
    await h2.engine('image', 'inspect', needed, 'tagged:1');
  });

  it('names the log that fills a disk, with commands that free the space', async () => {
    await h2.exec('rm', `${engineDirectory(h2)}/ballast`);
    // The program prints on request, so that its replacement doesn't fill the disk again.
    const script = 'trap "exit 0" TERM; echo started; while :; do sleep 1000000 & wait; done';
    const flags = ['--constraint', 'node.hostname==h2', '--network', 'host'];
    const highLimit = ['--log-driver', 'json-file', '--log-opt', 'max-size=1g'];
    await create(h1, 'loud', ...flags, ...highLimit, 'busybox:lab', 'sh', '-c', script);
    const [task] = await waitForRunning(h1, 'loud', 1);
    const flood = 'yes $(printf %08000d 0) | head -c 110000000 >/proc/1/fd/1';
    await h2.engine('exec', task!.Status.ContainerStatus!.ContainerID!, 'sh', '-c', flood);
    const [finding] = await finds([/^h2: .* 100 % full → .*largest log, [\d.]+ MiB of container loud\.1\./]);
    const [empty, replace] = finding!.advice;
    await h2.exec('sh', '-c', empty!.Command!);
    await h1.shoal(...replace!.Command!.split(' ').slice(1));
    await finds([]);
    assert.match((await h1.shoal('service', 'logs', '--raw', 'loud')).stdout, /started\n$/);
  });
});
