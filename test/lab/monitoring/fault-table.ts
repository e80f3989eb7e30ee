/** Faults of real programs and hosts, each with the problem that should be reported. h1 to h3 are managers, and h4 is a worker. */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import type { ProblemKind } from '../../../proto/api/problems.ts';
import { type Lab, waitFor } from '../lab.ts';
import { containerdDirectory, fillDisk } from '../maintenance/host-faults.ts';
import { create, idle, waitForRunning } from '../requests.ts';

export interface Fault {
  /** The affected object, as `shoal doctor` prints it. */
  readonly where: string;
  readonly kind: ProblemKind;
  readonly cause: RegExp;
  /** Causes the fault. It is absent for a fault that results from another fault. */
  readonly begin?: () => Promise<unknown>;
  readonly repair?: () => Promise<unknown>;
}

/** Places a service on h1, because the other hosts lose their engine, their power or their disk space. */
export const onH1 = ['--constraint', 'node.hostname==h1'];

export function faultsOfServices(lab: Lab): Fault[] {
  const h1 = lab.host(1);
  const shoal = (words: string) => h1.shoal(...words.split(' '));
  const service = (
    name: string,
    kind: ProblemKind,
    cause: RegExp,
    words: string,
    repair: string,
    ...rest: string[]
  ) => ({
    where: `service ${name}`,
    kind,
    cause,
    begin: () => create(h1, name, ...onH1, '--restart-delay', '3s', ...words.split(' '), ...rest),
    repair: () => shoal(`service update --detach ${repair} ${name}`),
  });
  const update = (name: string, cause: RegExp, words: string): Fault => ({
    where: `service ${name}`,
    kind: 'update-stuck',
    cause,
    async begin() {
      await create(h1, name, ...onH1, '--update-order', 'start-first', 'nginx:lab');
      await waitForRunning(h1, name, 1);
      await shoal(`service update --detach ${words} ${name}`);
    },
    repair: () => shoal(`service rollback --detach ${name}`),
  });
  const dump = 'postgres:lab pg_dump -h 127.0.0.1';
  return [
    service(
      'db',
      'crash-loop',
      /^crash loop: .* non-zero exit \(1\)/,
      'postgres:lab postgres -c shared_bufers=1MB',
      '--args postgres',
    ),
    service(
      'hungry',
      'crash-loop',
      /^crash loop: .* memory/,
      '--limit-memory 8M redis:lab tail /dev/zero',
      '--args redis-server --limit-memory 0',
    ),
    service(
      'sick',
      'crash-loop',
      /^crash loop: .* unhealthy/,
      '--health-cmd false --health-interval 1s --health-retries 1 nginx:lab',
      '--health-cmd true',
    ),
    service(
      'cache',
      'restarts-exhausted',
      /no task will be started, because its restart policy allows 1 attempt/,
      '--restart-max-attempts 1 redis:lab redis-server /missing.conf',
      '--args redis-server',
    ),
    service(
      'typo',
      'missing-replicas',
      /^0 of 1 replicas run: last failure: .*ngnix/,
      '--no-resolve-image 127.0.0.1:1/ngnix:lab',
      '--image nginx:lab',
    ),
    service(
      'picky',
      'missing-replicas',
      /^0 of 1 replicas run: no suitable node.*disk/,
      '--constraint node.labels.disk==ssd nginx:lab',
      '--constraint-rm node.labels.disk==ssd',
    ),
    service(
      'large',
      'missing-replicas',
      /^0 of 1 replicas run: no suitable node.*memory/,
      '--reserve-memory 900G redis:lab',
      '--reserve-memory 0',
    ),
    service(
      'twice',
      'missing-replicas',
      /^1 of 2 replicas runs: no suitable node.*8082/,
      '--replicas 2 --publish mode=host,published=8082,target=80 nginx:lab',
      '--replicas 1',
    ),
    service(
      'crowd',
      'addresses-exhausted',
      /no free address in network tiny/,
      '--network tiny --replicas 6',
      '--replicas 1',
      ...idle,
    ),
    service(
      'dump',
      'job-failed',
      /^its last .*runs? failed.*non-zero exit \(1\)/,
      '--mode replicated-job --restart-condition none --cron-overlap allow --cron',
      '--args true',
      '*/10 * * * * *',
      ...dump.split(' '),
    ),
    service(
      'migration',
      'job-failed',
      /^the job has failed.*non-zero exit \(1\)/,
      `--mode replicated-job --restart-condition none ${dump}`,
      '--args true',
    ),
    update('shop', /^update paused/, '--entrypoint /missing'),
    update('blog', /^its update can’t continue: no suitable node.*memory/, '--reserve-memory 900G'),
  ];
}

export function faultsOfHosts(lab: Lab): Fault[] {
  const [h1, h2, h3, h4] = [lab.host(1), lab.host(2), lab.host(3), lab.host(4)];
  let freeDisk: () => Promise<unknown>;
  const target = `/var/lib/${lab.name}/backups`;
  let otherProgram = '';
  return [
    {
      where: 'h3',
      kind: 'node-down',
      cause: /^it is down/,
      begin: () => h3.powerOff(),
      repair: () => h3.powerOn().then(() => h3.startShoald()),
    },
    {
      where: 'cluster',
      kind: 'quorum-at-risk',
      cause: /^the cluster will lose its quorum if one more manager fails: h3 can’t be reached/,
    },
    { where: 'volume queue', kind: 'volume', cause: /^it is on node h3, which is down/ },
    { where: 'service queue', kind: 'missing-replicas', cause: /^0 of 1 replicas run: .*volume queue.*h3/ },
    {
      where: 'h4',
      kind: 'engine',
      cause: /^its container engine does not answer/,
      begin: () => lab.script('crash', 'h4'),
      repair: () => lab.script('start', 'h4'),
    },
    {
      where: 'service files',
      kind: 'missing-replicas',
      cause: /^0 of 1 replicas are known to run: .*engine/,
    },
    {
      where: 'h2',
      kind: 'disk-full',
      cause: /^the disk of \S+containerd\S+ is .*full/,
      async begin() {
        freeDisk = await fillDisk(h2, containerdDirectory(h2));
      },
      repair: () => freeDisk(),
    },
    {
      where: 'h1',
      kind: 'network',
      cause: /8081/,
      async begin() {
        otherProgram = (await h1.exec('sh', '-c', 'busybox httpd -f -p 8081 >/dev/null 2>&1 & echo $!'))
          .stdout;
        await waitFor('the other program', 60_000, () => h1.exec('curl', '-s', 'http://127.0.0.1:8081'));
        await create(h1, 'second', ...onH1, '--publish', '8081:80', 'nginx:lab');
      },
      repair: () => h1.exec('kill', otherProgram.trim()),
    },
    {
      where: 'cluster',
      kind: 'backup',
      cause: /^its backup failed at .*backups/,
      async begin() {
        await h1.shoalWithInput(
          'RESTIC_PASSWORD=one\nSHOAL_BACKUP_KEY=key-of-the-cluster',
          'secret',
          'create',
          'backup',
          '-',
        );
        mkdirSync(target);
        writeFileSync(`${target}/cluster`, '');
        const flags = [
          '--backup-target',
          target,
          '--backup-secret',
          'backup',
          '--backup-schedule',
          '*/20 * * * * *',
        ];
        await h1.shoal('swarm', 'update', ...flags);
      },
      async repair() {
        rmSync(`${target}/cluster`);
        await h1.shoal('swarm', 'update', '--backup-schedule', '');
        await h1.shoal('backup', 'upload');
      },
    },
    {
      where: 'user ci',
      kind: 'certificate',
      cause: /^its certificate expires in 3 days/,
      begin: () =>
        h1.shoal('user', 'create', 'ci', '--role', 'view', '--expiry', '72h', '-o', `${h4.dataDir}.first`),
      repair: () => h1.shoal('user', 'renew', 'ci', '-o', `${h4.dataDir}.second`),
    },
  ];
}
