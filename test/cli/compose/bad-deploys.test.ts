/** What the commands say and do after a deploy that fails, with the real Compose and a daemon with simulated containers. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are variables of compose files
import assert from 'node:assert/strict';
import { ClusterClient } from '../../../cli/client/cluster-client.ts';
import type { Context } from '../../../cli/client/command-context.ts';
import { estimatedProgress } from '../../../cli/commands/progress/estimate.ts';
import { fetchProgress } from '../../../cli/commands/progress/wait.ts';
import { restoreLines } from '../../../cli/commands/stack/outcome.ts';
import { safeguardsOf } from '../../../cli/compose/safeguards.ts';
import { realClock } from '../../../cli/runtime.ts';
import type { Progress } from '../../../proto/api/progress.ts';
import type { HistoryEntry } from '../../../proto/api/services.ts';
import { waitFor } from '../../lab/lab.ts';
import { plain } from '../../plain.ts';
import { TestDaemon } from '../clusters/daemon.ts';
import { needsCompose } from './plugin.ts';
import { ProjectFolder, shoalCompose, writeFiles } from './project-folder.ts';

const depends_on = { migrate: { condition: 'service_completed_successfully' } };
const services = {
  // The node's label stands for the schema: the old migration can't run on the new one.
  migrate: { image: 'job:exit-0', deploy: { placement: { constraints: ['node.labels.schema==${V}'] } } },
  web: { image: 'web:${V}', restart: 'always', depends_on },
  // With a restart policy, it would have a minute to recover.
  api: { image: '${API}', depends_on },
};

describe('a deploy that fails', function () {
  this.timeout(180_000);
  needsCompose();
  let daemon: TestDaemon;
  let project: ProjectFolder;

  before(async () => {
    daemon = await TestDaemon.start('node-1');
    await daemon.out('swarm', 'init');
  });
  afterEach(() => project?.remove());
  after(() => daemon?.destroy());

  async function up(V: string, API: string, ...flags: string[]) {
    await daemon.out('node', 'update', '--label-add', `schema=${V}`, 'node-1');
    return shoalCompose(daemon.socket, project.path, ['up', ...flags], { V, API });
  }

  const images = async (stack: string) =>
    (await daemon.out('stack', 'services', stack, '--format', '{{.Image}} {{.Replicas}}')).trim().split('\n');
  const good = ['api:1 1/1', 'job:exit-0 0/1 (1/1 completed)', 'web:1 1/1'];

  it('is marked in the history, and names a command that takes all services back without the old migration', async () => {
    project = new ProjectFolder('shop', { 'compose.yaml': { services } });
    assert.equal((await up('1', 'api:1', '--wait')).status, 0);
    const { status, stderr } = await up('2', 'fail:exit-1', '--wait', '--no-rollback-on-failure');
    assert.equal(status, 1);
    assert.doesNotMatch(stderr, /service rollback/);
    assert.match(await daemon.out('stack', 'history', 'shop'), /\n2 .* failed: shop_api: .*\n1 .* good/);
    const withJobs = await daemon.shoal('stack', 'rollback', '--run-jobs', '-d', 'shop');
    assert.match(withJobs.stdout, /Updating service shop_migrate/);
    await daemon.out(.../run: shoal (stack rollback .*)/.exec(stderr)![1]!.split(' '));
    assert.deepEqual(await images('shop'), good);
  });

  for (const [other, error] of [
    [['up', '-d'], /another command has changed service app/],
    [['down'], /another command has (stopped|removed) service app|stack raced-down was removed/],
  ] as const)
    it(`includes one that \`compose ${other[0]}\` overtakes`, async () => {
      const name = `raced-${other[0]}`;
      const app = { image: 'web', deploy: { placement: { constraints: ['node.role==${ROLE}'] } } };
      project = new ProjectFolder(name, { 'compose.yaml': { services: { app } } });
      const first = shoalCompose(daemon.socket, project.path, ['up', '--wait'], { ROLE: 'worker' });
      await waitFor('the first deploy', 60_000, () => daemon.out('stack', 'history', name));
      assert.equal(
        (await shoalCompose(daemon.socket, project.path, [...other], { ROLE: 'manager' })).status,
        0,
      );
      const { status, stderr } = await first;
      assert.equal(status, 1);
      assert.match(stderr, error);
    });

  it('is not in the history if `up --wait` succeeds, although a container has exited meanwhile', async () => {
    const app = { image: 'web', restart: 'always', labels: { 'shoal.simulated.exit-after-ms': '6000' } };
    const db = {
      image: 'db',
      healthcheck: { test: 'true' },
      labels: { 'shoal.simulated.health-after-ms': '6500' },
    };
    project = new ProjectFolder('agree', { 'compose.yaml': { services: { app, db } } });
    assert.equal((await up('1', '', '--wait')).status, 0);
    assert.match(await daemon.out('service', 'ps', 'agree_app'), /\(\d restarts?\)/);
    assert.doesNotMatch(await daemon.out('stack', 'history', 'agree'), /failed/);
    await daemon.out('stack', 'rm', 'agree');
  });

  it('is rolled back without any flag, and the command fails', async () => {
    project = new ProjectFolder('safe', { 'compose.yaml': { services } });
    assert.equal((await up('1', 'api:1', '--wait')).status, 0);
    const { status, stderr } = await up('2', 'fail:exit-1', '-d');
    assert.equal(status, 1);
    assert.match(
      stderr,
      /deployment 2 has failed: service safe_api: .*\n.*restart policy.*\nStack safe runs deployment 1 again/,
    );
    assert.deepEqual(await images('safe'), good);
    await waitFor('the problem', 30_000, async () =>
      /stack safe was rolled back to deployment 1/.test((await daemon.shoal('doctor')).stdout),
    );
  });

  it('shows a job that the rollback has skipped as such, and its log without an error', async () => {
    const api = { ...services.api, healthcheck: { test: 'true' } };
    project = new ProjectFolder('skip', { 'compose.yaml': { services: { migrate: services.migrate, api } } });
    assert.equal((await up('1', 'api:1', '--wait')).status, 0);
    await up('2', 'api:2', '--wait');
    await daemon.out('stack', 'rollback', '--to', '1', 'skip');
    const compose = (line: string) =>
      shoalCompose(daemon.socket, project.path, line.split(' '), { V: '1', API: 'api:1' });
    const logs = await compose('logs migrate');
    assert.deepEqual([logs.status, logs.stderr], [0, '']);
    assert.match((await compose('ps -a migrate')).stdout, / Skipped by a rollback .* ago/);
    assert.equal(JSON.parse((await compose('ps -a --format json migrate')).stdout).ExitCode, null);
  });

  it('leaves a service with data on its new image, unless the file or the printed command takes it back', async () => {
    const db = { image: '${API}', volumes: ['data:/data'] };
    const file = { services: { db }, volumes: { data: {} } };
    project = new ProjectFolder('kept', { 'compose.yaml': file });
    assert.equal((await up('1', 'db:1', '--wait')).status, 0);
    const { status, stderr } = await up('1', 'fail:exit-1', '-d');
    assert.deepEqual([status, await images('kept')], [1, ['fail:exit-1 0/1']]);
    const again = await up('1', 'fail:exit-1', '-d');
    assert.deepEqual([again.status, /kept_db stays on its new image/.test(again.stderr)], [1, true]);
    await daemon.out(.../kept_db stays on its new image.*\n.*run: shoal (.*)/.exec(stderr)![1]!.split(' '));
    assert.deepEqual(await images('kept'), ['db:1 1/1']);
    writeFiles(project.path, { 'compose.yaml': { ...file, 'x-shoal-rollback-on-failure': true } });
    assert.match(
      (await up('1', 'fail:exit-1', '-d')).stderr,
      /deployment 1 again\. Its data is as the failed/,
    );
    assert.deepEqual(await images('kept'), ['db:1 1/1']);
  });

  it('names a rollback of each updated service if the stack has no deployment to return to', async () => {
    const app = { image: '${API}' };
    project = new ProjectFolder('older', { 'compose.yaml': { services: { app } } });
    const label = ['--label', 'com.docker.stack.namespace=older'];
    await daemon.out('service', 'create', '--no-resolve-image', '--name', 'older_app', ...label, 'api:1');
    const { stderr } = await up('1', 'fail:exit-1', '--wait', '--no-rollback-on-failure');
    await daemon.out(.../run: shoal (service rollback .*)/.exec(stderr)![1]!.split(' '));
    assert.deepEqual(await images('older'), ['api:1 1/1']);
  });

  it('names the same deployment after each failure, and no data or backups that the stack lacks', async () => {
    const app = { image: '${API}', healthcheck: { test: 'true' } };
    project = new ProjectFolder('twice', { 'compose.yaml': { services: { app } } });
    assert.equal((await up('1', 'api:1', '--wait')).status, 0);
    for (const image of ['fail:exit-1', 'fail:exit-2', 'fail:exit-3'])
      assert.match((await up('1', image, '--wait')).stderr, /Stack twice runs deployment 1 again\.$/m);
    const doctor = async () => (await daemon.shoal('doctor')).stdout;
    await waitFor('the problem', 30_000, async () =>
      /twice was rolled back to deployment 1, because deployment 6/.test(await doctor()),
    );
    assert.doesNotMatch(await doctor(), /restore their backups/);
  });

  it('names no rollback to a spec that has failed too', async () => {
    project = new ProjectFolder('never', { 'compose.yaml': { services: { app: { image: '${API}' } } } });
    await up('1', 'fail:exit-1', '--wait');
    const { stderr } = await up('1', 'fail:exit-2', '--wait');
    assert.doesNotMatch(stderr + (await daemon.shoal('doctor')).stdout, /rollback never_app/);
    assert.match(stderr, /not rolled back, because the stack has no good deployment/);
  });

  it('gives the cause if the service has rolled itself back', async () => {
    const deploy = {
      update_config: { failure_action: 'rollback', monitor: '2s' },
      rollback_config: { monitor: '1s' },
    };
    const app = { image: '${API}', restart: 'always', healthcheck: { test: 'true' }, deploy };
    project = new ProjectFolder('itself', { 'compose.yaml': { services: { app } } });
    assert.equal((await up('1', 'api:1', '--wait')).status, 0);
    const { stderr } = await up('1', 'fail:exit-1', '--wait');
    assert.match(stderr, /has failed: service itself_app: update rolled back due to .*exit \(1\)$/m);
  });

  it('is estimated as the managers judge it, if the daemon reports no progress', async () => {
    project = new ProjectFolder('guess', { 'compose.yaml': { services } });
    const client = new ClusterClient({ hosts: [`unix://${daemon.socket}`], origin: '' }, () => {});
    const context = { clock: realClock, client: () => client } as Context;
    const summary = ({ State, Services }: Progress) => [
      State,
      ...Services.map(({ Name, Total }) => `${Name} ${Total}`).sort(),
    ];
    for (const [deployment, image, State] of [
      [1, 'api:1', 'ready'],
      [2, 'fail:exit-1', 'failed'],
    ] as const) {
      await up('1', image, '--wait', '--no-rollback-on-failure');
      const query = { stack: 'guess', goal: 'healthy', deployment } as const;
      const expected = [State, 'guess_api 1', 'guess_migrate 1', 'guess_web 1'];
      assert.deepEqual(summary(await fetchProgress(context, query)), expected);
      assert.deepEqual(summary(await estimatedProgress(context, query)), expected);
    }
  });

  it('stops waiting for the outcome after --wait-timeout', async () => {
    project = new ProjectFolder('slow', { 'compose.yaml': { services } });
    const { stderr } = await up('1', 'api:1', '-d', '--rollback-on-failure', '--wait-timeout=2');
    assert.match(stderr, /deployment 1 has no outcome after 2 s/);
  });

  it('removes nothing if it is the first', async () => {
    project = new ProjectFolder('first', { 'compose.yaml': { services } });
    const { status, stderr } = await up('1', 'fail:exit-1', '-d', '--rollback-on-failure');
    assert.equal(status, 1);
    assert.match(stderr, /not rolled back, because the stack has no good deployment/);
    assert.equal((await images('first')).length, 3);
  });

  it('changes nothing if a backup fails', async () => {
    const db = { image: '${API}', restart: 'always', volumes: ['data:/data'] };
    project = new ProjectFolder('data', { 'compose.yaml': { services: { db }, volumes: { data: {} } } });
    assert.equal((await up('1', 'db:1', '--wait', '--backup-first')).status, 0);
    const { status, stderr } = await up('1', 'db:2', '-d', '--backup-first');
    assert.equal(status, 1);
    assert.match(stderr, /nothing was deployed, because the cluster has no backup target/);
    assert.deepEqual(await images('data'), ['db:1 1/1']);
  });

  it('refuses a misspelled key', () => {
    assert.throws(() => safeguardsOf({ 'x-shoal-rollback': true }), /write x-shoal-rollback-on-failure/);
    assert.throws(() => safeguardsOf({ 'x-shoal-backup-first': 'yes' }), /true or false/);
  });

  it('names one restore for volumes that were saved together, for each deploy since the last rollback', () => {
    const backup = (Volume: string, Snapshot: string, At: string) => ({
      Volume,
      Snapshot,
      At: `2026-01-01T${At}:00.123Z`,
    });
    const history = [
      { Number: 5, ReturnsTo: 2 },
      { Number: 4, Backups: [backup('db', 'late', '12:00')] },
      {
        Number: 3,
        Backups: [backup('db', 'a', '11:00'), backup('wal', 'b', '11:00'), backup('files', 'c', '11:01')],
      },
      { Number: 2, Backups: [backup('db', 'early', '10:00')] },
    ] as unknown as HistoryEntry[];
    const since = 'which discards all writes to these volumes since 2026-01-01T';
    const lines = [
      `To also return to the data from before deployment 4, ${since}12:00:00Z, run:`,
      '  shoal volume restore --force db late',
      `To also return to the data from before deployment 3, ${since}11:00:00Z, run:`,
      '  shoal volume restore --force db a',
      '  shoal volume restore --force files c',
    ];
    const linesAfter = (...newer: object[]) =>
      plain(restoreLines([...(newer as HistoryEntry[]), ...history]));
    assert.deepEqual(linesAfter(), lines);
    assert.deepEqual(linesAfter({ Number: 6, ReturnsTo: 2 }), lines);
    assert.deepEqual(linesAfter({ Number: 7, ReturnsTo: 2 }, { Number: 6 }), []);
    assert.deepEqual(
      linesAfter({ Number: 7, ReturnsTo: 2 }, { Number: 6, Backups: [backup('db', 'new', '13:00')] }),
      [
        `To also return to the data from before deployment 6, ${since}13:00:00Z, run:`,
        '  shoal volume restore --force db new',
      ],
    );
  });
});
