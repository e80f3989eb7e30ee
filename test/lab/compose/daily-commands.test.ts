/** Tests run, cp, stop, start, forward and the other daily commands of a project, from a machine outside of the cluster. The tests build on each other. */
import assert from 'node:assert/strict';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { homeOn, Workstation, workstationMissing } from '../clients/workstation.ts';
import { clientOf, formCluster } from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import { Lab, type LabHost, type Output, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { idle } from './projects.ts';

const onWorker = { placement: { constraints: ['node.role == worker'] } };
const app = {
  ...idle,
  restart: 'unless-stopped',
  environment: { WORD: 'one' },
  volumes: ['data:/data'],
  secrets: ['key'],
  ports: ['8080:80'],
  depends_on: { db: { condition: 'service_healthy' } },
  deploy: onWorker,
};
// The agent checks a project's starting tasks itself, so a short interval would only cost CPU time.
const db = { ...idle, healthcheck: { test: 'true', interval: '10s' } };
const project = (over = {}) => ({
  'compose.yaml': {
    services: { app: { ...app, ...over }, db },
    volumes: { data: {} },
    secrets: { key: { file: 'key' } },
  },
  key: 'quiet',
});
const daemonOptions = { flags: ['--host', 'tcp://0.0.0.0:2376'] };
const copiedMb = Number(process.env.SHOAL_COPY_MB ?? 150);

describe('lab: the daily commands of a Compose project', () => {
  let lab: Lab;
  let manager: LabHost;
  let worker: LabHost;
  let laptop: Workstation;
  const hosts = { ssh: '', tcp: '' };

  const shell = async (script: string, host = hosts.tcp) =>
    (await laptop.run('shop', 'env', `SHOAL_HOST=${host}`, 'sh', '-ec', script)).stdout;
  const compose = (words: string, host?: string) => shell(`shoal compose ${words}`, host);
  const run = 'run --no-resolve-image';
  const states = () => compose("ps -a --format '{{.Service}} {{.State}} {{.ExitCode}}'");
  const oneOffs = async () =>
    (await worker.engine('ps', '-a', '--format', '{{.Names}}')).stdout.match(/-run-/g)?.length ?? 0;
  const holdPids = async () =>
    (await worker.exec('ps', '-eo', 'pid,comm')).stdout.match(/\d+(?= shoal-hold)/g) ?? [];
  const noneIsLeft = (timeoutMs: number) =>
    waitFor('no one-off container', timeoutMs, async () => {
      const services = await clientOf(manager).get<unknown[]>('/services');
      return services.length === 2 && (await oneOffs()) === 0 && (await holdPids()).length === 0;
    });

  before(async function () {
    if (workstationMissing()) return this.skip();
    lab = await Lab.up(3, 'shoal-daily');
    [manager, worker] = lab.hosts as [LabHost, LabHost];
    laptop = await Workstation.on(lab, lab.host(3));
    writeFiles(join(laptop.home, 'shop'), project());
    [hosts.ssh] = await Promise.all([
      laptop.authorizeAt(manager),
      formCluster({ hosts: [manager, worker] }, 1, daemonOptions),
    ]);
    hosts.tcp = await laptop.enrolAt(manager, 'ci', '--role', 'deploy', '--stack', 'shop');
  });

  after(() => lab?.down());

  it('`run` before the first `up` starts only the dependencies, and the service later finds what it wrote', async () => {
    assert.equal(
      await compose(
        `${run} app sh -c 'ping -c 1 db >/dev/null && echo $WORD | tee /data/word; cat /run/secrets/key'`,
      ),
      'one\nquiet',
    );
    assert.equal(await states(), 'db running 0\n');
    assert.equal(
      await compose('up -d --no-resolve-image >/dev/null; shoal compose exec -T app cat /data/word'),
      'one\n',
    );
  });

  it('`run` uses the changed file and leaves the running service alone, and `service run` uses the deployed service', async () => {
    const before = await compose('ps -q');
    writeFiles(join(laptop.home, 'shop'), project({ environment: { WORD: 'two' } }));
    assert.equal(
      await compose(`${run} -e MORE=3 -w /data app sh -c 'echo $WORD $MORE; cat word'`),
      'two 3\none\n',
    );
    assert.equal(
      await shell("shoal service run -u 5 shop_app sh -c 'echo $WORD; id -u; cat /data/word'"),
      'one\n5\none\n',
    );
    assert.equal(await compose('ps -q'), before);
    writeFiles(join(laptop.home, 'shop'), project());
  });

  for (const kind of ['ssh', 'tcp'] as const) {
    it(`over ${kind}, \`run\` has a terminal, passes binary data in both directions, and returns the exit code`, async () => {
      const terminal = laptop.terminal(
        'shop',
        'shoal',
        '-H',
        hosts[kind],
        'compose',
        ...run.split(' '),
        'app',
        'sh',
      );
      await terminal.until(/# /);
      terminal.type('until [ "$(stty size)" = "31 101" ]; do sleep 0.1; done; echo sized$((1 + 1))\n');
      await terminal.until(/sized2/);
      terminal.type('exit 7\n');
      assert.equal(await terminal.ended, 7);
      await shell(
        `head -c 3000000 /dev/urandom >in; shoal compose ${run} app cat <in >out; cmp in out`,
        hosts[kind],
      );
      await assert.rejects(compose(`${run} app sh -c 'echo no table >&2; exit 3'`, hosts[kind]), {
        code: 3,
        stdout: '',
        stderr: /no table\n$/,
      });
      await noneIsLeft(20_000);
    });

    it(`over ${kind}, \`cp\` copies ${copiedMb} MB in both directions, and no daemon grows by 100 MB`, async () => {
      const pids = [manager, worker].flatMap((host) => host.shoaldPids());
      const peaksMb = () =>
        pids.map(
          (pid) => Number(/VmHWM:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))![1]) / 1024,
        );
      // This resets the peak to the current size.
      for (const pid of pids) writeFileSync(`/proc/${pid}/clear_refs`, '5');
      const before = peaksMb();
      await shell(
        `mkdir -p tree; echo small >tree/small; truncate -s ${copiedMb}M tree/large; echo end >>tree/large
        shoal compose cp tree app:/data/; shoal compose cp app:/data/tree back; diff -r tree back
        rm -r back; shoal compose exec -T app rm -r /data/tree`,
        hosts[kind],
      );
      for (const [at, peak] of peaksMb().entries())
        assert.ok(peak - before[at]! < 100, `${before[at]} MB, then ${peak} MB`);
    });
  }

  it('`run` and `cp` say what is missing', async () => {
    await assert.rejects(shell('shoal service run -u none shop_app true'), /can't start: .*user none/);
    await assert.rejects(compose('cp app:/none .'), /\/none/);
  });

  it('a client that is interrupted or killed leaves no container behind, and a run outlasts its first lease', async () => {
    const start = (signal: string) =>
      shell(`shoal service run shop_app sh -c 'echo up; sleep 1000' >${signal} &
        until [ -s ${signal} ]; do sleep 0.1; done; kill -${signal} $!; wait $! || echo $?`);
    const long = shell(
      "shoal service run shop_app sh -c 'until rm /data/go 2>/dev/null; do sleep 0.2; done; echo done'",
    );
    await waitFor('the long run', 30_000, async () => (await oneOffs()) === 1);
    await assert.rejects(compose('down'), /shop_app-run-\w+ is still running/);
    assert.equal(await start('TERM'), '143\n');
    assert.equal(await start('KILL'), '137\n');
    await waitFor('only the long run', 90_000, async () => (await oneOffs()) === 1);
    await compose('exec -T app touch /data/go');
    assert.equal(await long, 'done\n');
    await noneIsLeft(20_000);
  });

  it('one-off containers keep their input, output and exit code while shoald restarts or is killed on either node', async () => {
    const file = (name: string) => join(laptop.home, 'shop', name);
    const copied = () => statSync(file('copy'), { throwIfNoEntry: false })?.size ?? 0;
    const step = 6_000_000;
    const faults = [worker, manager].flatMap((host) => [
      { host, signal: 'SIGTERM' } as const,
      { host, signal: 'SIGKILL' } as const,
    ]);
    const piped = shell(`head -c ${step} /dev/urandom >part
      for n in 0 1 2 3; do cat part; until [ -e stopped$n ]; do sleep 0.1; done; done | tee sent |
        shoal compose ${run} -T app cat >copy
      cmp sent copy`);
    const lastWords = 'echo first; until [ -e /end ]; do sleep 0.1; done; seq 3; exit 5';
    const ending = shell(`shoal service run shop_app sh -c '${lastWords}' >ending || echo $?; cat ending`);
    const terminal = laptop.terminal('shop', 'shoal', '-H', hosts.ssh, 'service', 'run', 'shop_app', 'sh');
    await terminal.until(/# /);
    await waitFor('the first line', 60_000, () => readFileSync(file('ending'), 'utf8') === 'first\n');
    for (const [at, { host, signal }] of faults.entries()) {
      await waitFor(`part ${at} to be under way`, 60_000, () => copied() > at * step);
      await host.killShoald(signal);
      writeFileSync(file(`stopped${at}`), '');
      if (at === 1) {
        const listed = await worker.engine('ps', '--no-trunc', '--format', '{{.ID}} {{.Command}}');
        const id = /^(\w+) .*first/m.exec(listed.stdout)![1]!;
        await worker.engine('cp', file('key'), `${id}:/end`);
        await worker.engine('wait', id);
      }
      await host.startShoald(daemonOptions);
      terminal.type(`echo answer$((${at} + 1))\n`);
      await terminal.until(new RegExp(`answer${at + 1}`));
    }
    terminal.type('exit 7\n');
    assert.equal(await terminal.ended, 7);
    safety.equal(await ending, '5\nfirst\n1\n2\n3\n');
    await piped;
    safety.equal(copied(), faults.length * step);
    await noneIsLeft(20_000);
  });

  it("`run` fails if its input and output can't be completed, although the program succeeds", async () => {
    const cut = shell(
      "shoal service run shop_app sh -c 'echo up; until [ -e /end ]; do sleep 0.1; done' >cut",
    );
    cut.catch(() => undefined);
    await waitFor('the program', 30_000, () => readFileSync(join(laptop.home, 'shop/cut'), 'utf8') !== '');
    await worker.exec('kill', '-KILL', ...(await holdPids()));
    await assert.rejects(cut, { code: 1, stderr: /shoal-hold.*\n.*may be incomplete/ });
    await noneIsLeft(20_000);
  });

  it('`attach` passes on keys, input, signals and the exit code, and detaching leaves the container running', async () => {
    const shellService = { image: idle.image, command: 'sh', stdin_open: true, stop_signal: 'SIGKILL' };
    const services = { plain: shellService, term: { ...shellService, tty: true } };
    writeFiles(join(laptop.home, 'att'), { 'compose.yaml': { services } });
    const inProject = (script: string) => shell(`cd ../att; ${script}`, hosts.ssh);
    await inProject('shoal compose up --wait --no-resolve-image');
    const attach = (...words: string[]) =>
      laptop.terminal('att', 'shoal', '-H', hosts.ssh, 'compose', 'attach', ...words);
    for (const [round, flags, keys] of [
      [1, [], '\x10\x11'],
      [2, ['--detach-keys', 'ctrl-x'], '\x18'],
    ] as const) {
      const terminal = attach(...flags, 'term');
      terminal.type('until [ "$(stty size)" = "31 101" ]; do sleep 0.1; done; echo round$((n += 1))\n');
      await terminal.until(new RegExp(`round${round}`));
      terminal.type(keys);
      assert.equal(await terminal.ended, 1);
    }
    await assert.rejects(inProject('shoal compose attach term'), /stdin is not a terminal/);
    const program = 'trap "echo bye; exit 6" USR1; echo up; while :; do sleep 0.1; done';
    assert.equal(
      await inProject(`echo '${program}' | shoal compose attach plain >out &
        until [ -s out ]; do sleep 0.1; done; kill -USR1 $!; wait $! || echo $?; cat out; shoal compose down >&2`),
      '6\nup\nbye\n',
    );
  });

  it("a user can't reach the containers of another stack", async () => {
    await manager.shoal(
      'service',
      'create',
      '-q',
      '--init',
      '--name',
      'other',
      'busybox:lab',
      'sleep',
      '1000',
    );
    const task = (await manager.shoal('service', 'ps', '-q', 'other')).stdout.trim();
    const docker = `docker -H ${hosts.tcp} --tlsverify --tlscacert ~/.shoal/ca.pem --tlscert ~/.shoal/cert.pem --tlskey ~/.shoal/key.pem`;
    for (const script of [
      'shoal service run other true',
      'shoal service stop other',
      'shoal service forward other 8000',
      `${docker} top ${task}`,
      `${docker} kill ${task}`,
      `${docker} cp ${task}:/etc/passwd .`,
      `${docker} cp key ${task}:/key`,
    ])
      await assert.rejects(
        shell(script),
        ({ stderr }: Output) => /user ci/.test(stderr) || assert.fail(`${script}: ${stderr}`),
      );
    await manager.shoal('service', 'rm', 'other');
  });

  it('`top`, `stats`, `ls` and `config` describe the project', async () => {
    assert.match(await compose('top app'), /^SERVICE +# +UID +PID .*\napp +1 .*sleep 1000000/s);
    const client = clientOf(manager);
    const task = (await compose('ps -q app')).trim();
    const ofStack = await client.get<Record<string, string[][]>>('/stacks/shop/top');
    const { Processes } = await client.get<{ Processes: string[][] }>(`/containers/${task}/top`);
    const withoutCpuUse = (rows: string[][] = []) => rows.map((row) => row.toSpliced(6, 1).toSpliced(3, 1));
    assert.deepEqual(withoutCpuUse(ofStack[task]), withoutCpuUse(Processes));
    assert.equal(await compose("ls --format '{{.Name}} {{.Status}}'"), 'shop running(2)\n');
    assert.equal(await compose('config --services | sort'), 'app\ndb\n');
    await waitFor('figures', 60_000, async () =>
      /shop_app +[\d.]+% +\d/.test(await compose('stats --no-stream app')),
    );
  });

  it('`stop` stops dependents first and is no problem, and `start` also starts the dependencies', async () => {
    assert.equal(await compose('stop'), 'Stopping service shop_app\nStopping service shop_db\n');
    assert.equal(await states(), 'app exited 143\ndb exited 143\n');
    assert.equal(await compose("ls -a --format '{{.Status}}'"), 'exited(2)\n');
    assert.doesNotMatch(JSON.stringify(await clientOf(manager).get('/swarm/problems')), /shop_(app|db)/);
    safety.equal(await shell('shoal compose cp app:/data/word . ; cat word'), 'one\n');
    await assert.rejects(compose('cp word app:/'), /it is stopped.*shoal compose start app/);
    assert.match(await shell('shoal service why shop_app'), /^shop_app: the service is stopped/);
    await shell('shoal service update --label-add a=b shop_app');
    await compose('start app');
    assert.equal(await states(), 'app running 0\ndb running 0\n');
  });

  it('`restart` keeps a task, `kill` keeps it stopped, and `up` starts it again', async () => {
    const before = await compose('ps -q app');
    await compose('restart app');
    assert.equal(await compose('ps -q app'), before);
    await compose('kill -s CONT app');
    assert.equal(await states(), 'app running 0\ndb running 0\n');
    await compose('kill app');
    assert.equal(await states(), 'app exited 137\ndb running 0\n');
    assert.match(await compose('up --wait --no-resolve-image'), /Starting service shop_app/);
    assert.equal(await states(), 'app running 0\ndb running 0\n');
  });

  it('`up -V` gives a service new anonymous volumes, and keeps its named volumes', async () => {
    writeFiles(join(laptop.home, 'shop'), project({ volumes: ['data:/data', '/cache'] }));
    await compose('up -d --no-resolve-image; shoal compose exec -T app touch /cache/old');
    assert.equal(await compose(`${run} app ls /cache`), '');
    await assert.rejects(compose('up -d --no-resolve-image -V app'), /add --yes/);
    assert.equal(await compose('exec -T app ls /cache'), 'old\n');
    await compose('up -d --no-resolve-image -V --yes app');
    safety.equal(await compose('exec -T app sh -c "ls /cache; cat /data/word"'), 'one\n');
  });

  it('`down` stops a service only after those that depend on it, so that their last request is answered', async () => {
    const lastRequest =
      "trap 'sleep 2; timeout 5 wget -qO- db/etc/hostname >/out/result; exit' TERM; touch /ready; sleep 1d & wait";
    const services = {
      db: { image: idle.image, command: 'httpd -f -h /', hostname: 'stored', stop_signal: 'SIGKILL' },
      app: {
        image: idle.image,
        command: ['sh', '-c', lastRequest],
        healthcheck: { test: 'test -e /ready', interval: '200ms' },
        volumes: ['out:/out'],
        depends_on: ['db'],
      },
    };
    writeFiles(join(laptop.home, 'order'), { 'compose.yaml': { services, volumes: { out: {} } } });
    const script = `cd ../order; { shoal compose up --wait --no-resolve-image; shoal compose down; } >&2
      shoal compose ${run} --no-deps app cat /out/result; shoal compose down >&2`;
    assert.equal(await shell(script, hosts.ssh), 'stored\n');
  });

  it('`service forward` lets psql reach an unpublished database over ssh and tcp, also after its task was replaced', async () => {
    await worker.engine('load', '-i', await realImage('postgres'));
    // The database has no overlay network, and listens only on its loopback address.
    await shell(`shoal service create -d --no-resolve-image --name shop_sql --constraint node.role==worker \
      --label com.docker.stack.namespace=shop postgres:lab postgres -c listen_addresses=127.0.0.1 -c fsync=off`);
    const isReady = () => manager.shoal('task', 'exec', 'shop_sql.1', 'pg_isready', '-h', '127.0.0.1');
    const logins = () => readFileSync(join(homeOn(manager), 'sshd.log'), 'utf8').split('Accepted').length;
    const psql = (port: number) => `psql -h 127.0.0.1 -p ${port} -U postgres -qAt`;
    await waitFor('the database', 90_000, isReady);
    const loginsBefore = logins();
    const forwards = [
      laptop.terminal('shop', 'shoal', '-H', hosts.ssh, 'service', 'forward', 'shop_sql', '5432'),
      laptop.terminal('shop', 'shoal', '-H', hosts.tcp, 'service', 'forward', 'shop_sql', '15432:5432'),
    ];
    for (const forward of forwards)
      await forward.until(/Forwarding 127.0.0.1:\d+ to port 5432 of shop_sql.1/);
    for (const port of [5432, 15432]) {
      const answers = await shell(`for n in $(seq 10); do ${psql(port)} -c 'select 6 * 7' & done; wait`);
      assert.equal(answers, '42\n'.repeat(10));
      await shell(`seq 200000 >rows
        ${psql(port)} -c 'create temp table t (n int)' -c 'copy t from stdin' -c 'copy t to stdout' <rows | cmp - rows`);
    }
    assert.ok(logins() - loginsBefore <= 1, 'the connections share a login');
    const unused = laptop.terminal(
      'shop',
      'shoal',
      '-H',
      hosts.tcp,
      'service',
      'forward',
      'shop_sql',
      '5433',
    );
    await unused.until(/Forwarding/);
    await assert.rejects(shell(`${psql(5433)} -c 'select 1'`));
    await unused.until(/nothing listens on port 5433 in task shop_sql.1/);
    unused.type('\x03');

    await manager.shoal('service', 'update', '-d', '--env-add', 'PGAPPNAME=second', 'shop_sql');
    await waitFor('the next database', 90_000, async () => {
      await manager.shoal('task', 'exec', 'shop_sql.1', 'sh', '-c', '[ "$PGAPPNAME" ]');
      return isReady();
    });
    for (const port of [5432, 15432]) assert.equal(await shell(`${psql(port)} -c 'select 1'`), '1\n');
    assert.match(
      (await manager.shoal('audit', '--user', 'ci')).stdout,
      /create exec shop_sql\.1\n +forwarded port: 5432/,
    );

    const programUsers = async () =>
      (await worker.exec('ps', '-eo', 'uid,args')).stdout.match(/\d+(?= .*forward-program)/g)?.join() ?? '';
    await waitFor(
      'the end of the first programs',
      30_000,
      async () => (await programUsers()) === '65534,65534',
    );
    for (const forward of forwards) forward.type('\x03');
    await Promise.all(forwards.map(({ ended }) => ended));
    await waitFor('no program', 30_000, async () => (await programUsers()) === '');
  });
});
