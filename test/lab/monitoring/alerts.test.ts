/** Tests the alerts with a Prometheus that watches three managers and a worker. Each alert must fire during its fault, and clear after the repair. */
import assert from 'node:assert/strict';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { queries, rules } from '../../deploy/monitoring-files.ts';
import { formCluster, leaderHost } from '../cluster.ts';
import { clockFile, library, ownClock } from '../fault-run/daemons.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, waitForRunning, webServer } from '../requests.ts';
import { hasPrometheus, Prometheus } from './prometheus.ts';

const patienceMs = 120_000;
const flags = ['--metrics-addr', '0.0.0.0'];

let lab: Lab;
const shoal = (...words: string[]) => lab.host(1).shoal(...words);
const worker = () => lab.host(4);
const managers = () => lab.hosts.slice(0, 3);
const start = (host: LabHost) => host.startShoald({ flags });
const onWorker = (script: string) => worker().exec('sh', '-ec', script);

interface Fault {
  /** The alerts that the fault fires, with their summaries. */
  readonly alerts: Readonly<Record<string, RegExp>>;
  /** Causes the fault, and returns a function that repairs it. */
  cause(): Promise<() => Promise<unknown>>;
}

const faults: Readonly<Record<string, Fault>> = {
  'a service that no node suits': {
    alerts: { ShoalTasksMissing: /^2 tasks of service choosy / },
    async cause() {
      await create(lab.host(1), 'choosy', '--replicas', '2', '--constraint', 'node.labels.gpu==1', ...idle);
      return () => shoal('node', 'update', '--label-add', 'gpu=1', 'h1');
    },
  },
  'an update whose tasks fail': {
    alerts: { ShoalUpdatePaused: /^Updates of 1 services/ },
    async cause() {
      await shoal('service', 'update', '--detach', '--entrypoint', '/missing', 'web');
      return () => shoal('service', 'rollback', '--detach', 'web');
    },
  },
  'a job that fails': {
    alerts: { ShoalProblem: /^Problem of service failing: job-failed$/ },
    async cause() {
      const job = ['--mode', 'replicated-job', '--restart-condition', 'none'];
      await create(lab.host(1), 'failing', ...job, 'busybox:lab', 'false');
      return () => shoal('service', 'rm', 'failing');
    },
  },
  'a published port that another program has': {
    alerts: { ShoalNetworkProblem: /^Networks on h4 have 1 problems/ },
    async cause() {
      const { stdout: pid } = await onWorker('busybox httpd -f -p 8081 >/dev/null 2>&1 & echo $!');
      await waitFor('the other program', patienceMs, () => onWorker('curl -s http://127.0.0.1:8081'));
      await create(lab.host(1), 'second', '--publish', '8081:80', ...idle);
      return () => onWorker(`kill ${pid}`);
    },
  },
  'a full table of connections': {
    alerts: { ShoalConnectionsFull: /^The connection tracking table on h4 / },
    async cause() {
      // All namespaces share the conntrack limit, but each counts its own connections. So the test fills the table instead of
      // lowering the limit.
      await onWorker(`cd /proc/sys/net/netfilter
        echo 600 >nf_conntrack_udp_timeout
        perl -MSocket -e 'socket(S, PF_INET, SOCK_DGRAM, 0);
          send(S, "", 0, sockaddr_in(9, pack("N", 0x7f010000 + $_))) for 1 .. 0.92 * $ARGV[0]' $(cat nf_conntrack_max)`);
      return () => onWorker('conntrack -F');
    },
  },
  'an nft that keeps failing': {
    alerts: { ShoalNetworkBehind: /^The network rules on h4 are \d+ s out of date/ },
    async cause() {
      // The daemon replaces an nft that hangs before the alert would fire.
      await onWorker('mount --bind /bin/false /usr/sbin/nft; pkill -KILL -x nft');
      await shoal('service', 'scale', '--detach', 'web=2');
      return () => onWorker('umount /usr/sbin/nft');
    },
  },
  'a backup target with a file in place of a repository': {
    alerts: {
      ShoalBackupFailed: /^The last backup of the cluster failed/,
      ShoalBackupOverdue: /^The scheduled backup of the cluster is overdue/,
    },
    async cause() {
      const target = `/var/lib/${lab.name}/backups`;
      mkdirSync(target);
      writeFileSync(`${target}/cluster`, '');
      await lab
        .host(1)
        .shoalWithInput(
          'RESTIC_PASSWORD=one\nSHOAL_BACKUP_KEY=key-of-the-cluster',
          'secret',
          'create',
          'backup',
          '-',
        );
      await shoal(
        'swarm',
        'update',
        '--backup-target',
        target,
        '--backup-secret',
        'backup',
        '--backup-schedule',
        '* * * * * *',
      );
      return async () => {
        rmSync(`${target}/cluster`);
        await shoal('swarm', 'update', '--backup-schedule', '');
        await shoal('backup', 'upload');
      };
    },
  },
  'a manager that is killed': {
    alerts: {
      ShoalDaemonDown: /^The daemon on h3 /,
      ShoalManagerLost: /^1 managers are unreachable/,
      ShoalNodeDown: /^1 nodes are down/,
    },
    async cause() {
      await lab.host(3).killShoald();
      return () => start(lab.host(3));
    },
  },
  'a manager whose clock is ahead': {
    alerts: { ShoalClockWrong: /^The clock of manager h\d differs by \d+ s/ },
    async cause() {
      const host = (await leaderHost(lab, lab.host(1))) === lab.host(2) ? lab.host(3) : lab.host(2);
      writeFileSync(clockFile(host), '+300s');
      await host.killShoald('SIGTERM');
      await host.startShoald({ flags, environment: ownClock(host) });
      return async () => writeFileSync(clockFile(host), '+0s');
    },
  },
  'managers that are all locked after a restart': {
    alerts: { ShoalNoLeader: /leader/ },
    async cause() {
      await shoal('swarm', 'update', '--autolock');
      const { stdout: key } = await shoal('swarm', 'unlock-key', '--quiet');
      await Promise.all(managers().map((host) => host.killShoald('SIGTERM')));
      await Promise.all(managers().map(start));
      return () => Promise.all(managers().map((host) => host.shoalWithInput(key, 'swarm', 'unlock')));
    },
  },
};

describe('lab: monitoring with Prometheus', function () {
  this.timeout(600_000);
  let prometheus: Prometheus;

  before(async function () {
    if (labMissing() || !hasPrometheus || library === undefined) return this.skip();
    lab = await Lab.up(4, 'shoal-alerts');
    await lab.allow(9323);
    await formCluster(lab, 3, { flags });
    prometheus = await Prometheus.start(lab, lab.host(1));
    await create(lab.host(1), 'web', '--publish', '8080:80', '--constraint', 'node.hostname==h1', ...idle);
    // A completed job must not count as missing tasks.
    await shoal('service', 'create', '--name', 'once', '--mode', 'replicated-job', 'busybox:lab', 'true');
    await waitForRunning(lab.host(1), 'web', 1);
    await noAlerts();
  });

  after(() => lab?.down());

  const noAlerts = () =>
    waitFor('all nodes to be scraped, and no alert', patienceMs, async () => {
      assert.deepEqual(await prometheus.values('up'), [1, 1, 1, 1]);
      assert.deepEqual(await prometheus.alerts(), []);
      return true;
    });

  it('every alert rule is covered by a fault in this test', () => {
    const caused = new Set(Object.values(faults).flatMap(({ alerts }) => Object.keys(alerts)));
    assert.deepEqual(caused, new Set(rules.map(({ alert }) => alert)));
  });

  for (const [name, { alerts, cause }] of Object.entries(faults)) {
    it(`${name} fires ${Object.keys(alerts).join(', ')} until the fault is repaired`, async () => {
      const repair = await cause();
      try {
        await waitFor('the alerts to fire', patienceMs, async () => {
          const firing = (await prometheus.alerts()).filter(({ state }) => state === 'firing');
          for (const [alert, summary] of Object.entries(alerts)) {
            const found = firing.find(({ labels }) => labels.alertname === alert);
            assert.match(found?.annotations.summary ?? `no ${alert}`, summary);
          }
          return true;
        });
      } finally {
        await repair();
      }
      await noAlerts();
    });
  }

  it('each query of the monitoring dashboard returns data', async () => {
    const route = ['--route', 'shop.test=80', '--constraint', 'node.hostname==h1'];
    await create(lab.host(1), 'shop', ...route, ...webServer());
    await waitFor('data for all queries', patienceMs, async () => {
      await lab.host(1).exec('curl', '-sSf', '-H', 'Host: shop.test', 'http://127.0.0.1/');
      for (const query of queries) {
        const values = await prometheus.values(`max_over_time((${query})[1h:2s])`);
        assert.ok(values.some(Number.isFinite), query);
      }
      return true;
    });
  });

  it('promtool accepts the metrics, except for names inherited from Docker Swarm', async () => {
    const check = 'curl -sSf http://127.0.0.1:9323/metrics | promtool check metrics 2>&1 || true';
    const { stdout } = await lab.host(1).exec('sh', '-c', check);
    assert.equal(stdout.replace(/^swarm_manager_\w+_total .*\n/gm, ''), '');
  });
});
