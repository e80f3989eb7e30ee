/**
 * Tests that `shoal doctor`, the dashboard's API, the metrics and a webhook report the start and the end of each fault in the fault table. The faults
 * run at the same time, because each fault has to last a minute.
 */
import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import type { Notification } from '../../../proto/api/notifications.ts';
import type { OverviewMessage } from '../../../proto/api/overview.ts';
import { objectText, type Problem } from '../../../proto/api/problems.ts';
import { isInstalled } from '../../conda-programs.ts';
import { formCluster, leaderHost } from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { containerdDirectory, useSmallDisk } from '../maintenance/host-faults.ts';
import { create, idle, send, serviceOf, waitForRunning } from '../requests.ts';
import { type Fault, faultsOfHosts, faultsOfServices, onH1 } from './fault-table.ts';

const patienceMs = 180_000;
const receiver = `require('http').createServer(async (request, response) => {
  require('fs').appendFileSync(process.argv[1], Buffer.concat(await request.toArray()) + '\\n');
  response.end();
}).listen(8099, '127.0.0.1')`;

type Named = Pick<Finding, 'where' | 'what' | 'kind'>;

describe('lab: the cluster’s list of problems', function () {
  this.timeout(400_000);
  let lab: Lab;
  let h1: LabHost;
  let faults: Fault[];
  let inbox: string;

  const named = (problem: Problem): Named => ({
    where: objectText(problem.Object),
    what: problem.Cause,
    kind: problem.Kind,
  });
  const notifications = (): Notification[] =>
    (existsSync(inbox) ? readFileSync(inbox, 'utf8') : '')
      .split('\n')
      .filter(Boolean)
      .map((line) => JSON.parse(line));
  const began = () => notifications().flatMap(({ Began }) => Began);
  const doctor = async (): Promise<Finding[]> => {
    const { stdout, stderr } = await h1.shoal('doctor', '--format', 'json').catch((error) => error);
    assert.doesNotMatch(stderr, /^Error: /m);
    return JSON.parse(stdout);
  };

  async function dashboard(): Promise<Named[]> {
    const [first] = (await send(lab.host(2), 'GET', '/swarm/overview')).text.split('\n');
    return (JSON.parse(first!) as OverviewMessage).Problems!.filter(({ IsPlanned }) => !IsPlanned).map(named);
  }

  function assertNamesAll(found: readonly Named[]): true {
    const missing = faults.filter(
      ({ where, kind, cause }) =>
        !found.some((one) => one.where === where && one.kind === kind && cause.test(one.what)),
    );
    const names = missing.map(({ where, kind }) => `${where} (${kind})`).join(', ');
    assert.equal(names, '', `not named: ${names}\n${found.map((one) => JSON.stringify(one)).join('\n')}`);
    return true;
  }

  before(async function () {
    if (labMissing() || !isInstalled('restic')) return this.skip();
    lab = await Lab.up(4, 'shoal-problems', { LAB_CONTAINERD_HOSTS: 'h2' });
    h1 = lab.host(1);
    inbox = `/var/lib/${lab.name}/notifications`;
    faults = [...faultsOfHosts(lab), ...faultsOfServices(lab)];
    await useSmallDisk(lab, lab.host(2), containerdDirectory(lab.host(2)));
    for (const name of ['postgres', 'nginx', 'redis'] as const)
      await h1.engine('load', '-i', await realImage(name));
    for (const host of lab.hosts.slice(0, 3))
      await host.exec('sh', '-c', '"$0" -e "$1" "$2" >/dev/null 2>&1 &', process.execPath, receiver, inbox);
    await formCluster(lab, 3);
    await h1.shoal('notify', 'add', 'http://127.0.0.1:8099/hook');
    await h1.shoal('network', 'create', '-d', 'overlay', '--subnet', '10.99.0.0/29', 'tiny');
    await create(h1, 'queue', '--constraint', 'node.hostname==h3', '--mount', 'src=queue,dst=/data', ...idle);
    await create(h1, 'slow', ...onH1, '--replicas', '2', 'nginx:lab');
    await create(h1, 'files', '--constraint', 'node.hostname==h4', '--mount', 'src=files,dst=/data', ...idle);
    for (const name of ['queue', 'files']) await waitForRunning(h1, name, 1);
    await waitForRunning(h1, 'slow', 2);
  });

  after(() => lab?.down());

  it('is empty in a healthy cluster, also after the leader’s shoald has restarted', async () => {
    assert.deepEqual(await doctor(), []);
    const leader = await leaderHost(lab, h1);
    await leader.killShoald('SIGTERM');
    await leader.startShoald();
    await waitFor('no problems', patienceMs, async () => (await doctor()).length === 0);
  });

  it('doctor, the dashboard, the metrics and a notification all name the cause of each fault', async () => {
    // This rolling update leaves the service one replica short for more than a minute.
    const slowStart = ['--health-cmd', 'true', '--health-interval', '33s'];
    await h1.shoal('service', 'update', '--detach', ...slowStart, 'slow');
    const [power, ...others] = faults;
    await power!.begin!();
    await waitFor('a leader', patienceMs, async () => (await leaderHost(lab, h1)).name !== 'h3');
    for (const { begin } of others) await begin?.();

    await waitFor('the notifications', patienceMs, () => assertNamesAll(began().map(named)));
    await waitFor('the dashboard', patienceMs, async () => assertNamesAll(await dashboard()));
    await waitFor('doctor', patienceMs, async () => assertNamesAll(await doctor()));
    const { stdout } = await h1.exec('curl', '-s', 'http://127.0.0.1:9323/metrics');
    for (const { kind } of faults) assert.ok(stdout.includes(`shoal_problems{kind="${kind}"`), kind);
    assert.ok(notifications().length < faults.length / 2, 'problems share messages');
    for (const { Time, Began } of notifications())
      assert.ok(
        Began.some(({ Since }) => Date.parse(Time) - Date.parse(Since) >= 60_000) || Began.length === 0,
      );
  });

  it('`why` prints the problem first, and shows the last log lines', async () => {
    const { stdout: db } = await h1.shoal('service', 'why', 'db');
    assert.match(db, /^service db: crash loop/);
    assert.match(db, /The last log lines of failure .*unrecognized configuration parameter "shared_bufers"/s);
    const { stdout: cache } = await h1.shoal('service', 'why', 'cache');
    assert.match(
      cache,
      /^service cache: 0 of 1 .*\n +→ to start it again: shoal service update --force cache\n/,
    );
    assert.match(cache, /can't open config file/);
  });

  it('reports the end of each fault', async () => {
    await Promise.all(faults.map(({ repair }) => repair?.()));
    await waitFor('the ends to be sent', patienceMs, () => {
      const ended = new Set(notifications().flatMap(({ Ended }) => Ended.map(({ ID }) => ID)));
      assert.deepEqual(
        began().filter(({ ID }) => !ended.has(ID)),
        [],
      );
      return true;
    });
    assert.deepEqual(await dashboard(), []);
    assert.deepEqual(await doctor(), []);
  });

  it('each fault caused exactly one notification, and the rolling update and the restart caused none', async () => {
    assert.equal((await serviceOf(h1, 'slow')).UpdateStatus?.State, 'completed');
    const key = ({ where, kind }: Pick<Named, 'where' | 'kind'>) => `${where} ${kind}`;
    assert.deepEqual(began().map(named).map(key).sort(), faults.map(key).sort());
  });
});
