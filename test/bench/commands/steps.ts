/** The projects of `bench -- commands`, and the commands that it runs on them, in order. */

/** An `offline` command needs no daemon, one that `reads` changes nothing, and one with `containers` starts or stops some. Each kind has its own limits. */
export type Kind = 'offline' | 'reads' | 'containers' | 'writes';

export interface Step {
  readonly kind: Kind;
  /** The shell's words after `shoal`. user.ts sets their variables. */
  readonly words: string;
  /** The words after `docker`, if it has the command. */
  readonly peerWords: string | undefined;
  /** Tells several uses of one command apart. */
  readonly variant: string | undefined;
}

/** A line has the form `WORDS | PEER'S WORDS # VARIANT`, in which only the first part is needed. */
function steps(kind: Kind, hasPeer: boolean, lines: readonly string[]): Step[] {
  return lines.map((line) => {
    const [command, variant] = line.split(' # ');
    const [words, peerWords = words] = command!.split(' | ');
    return { kind, words: words!, peerWords: hasPeer ? peerWords : undefined, variant };
  });
}

const both = (kind: Kind, ...lines: string[]) => steps(kind, true, lines);
const onlyShoal = (kind: Kind, ...lines: string[]) => steps(kind, false, lines);

const projectSteps = [
  ...both('containers', 'compose up -d --wait # first'),
  ...both('reads', 'compose up -d # unchanged', 'compose ps', 'compose logs web', 'compose exec -T web true'),
  ...both('reads', 'compose top', 'compose ls', 'compose cp web:/etc/hostname copied'),
  ...both('reads', 'compose stats --no-stream', 'volume ls', 'volume inspect shop_data', 'image ls'),
  ...onlyShoal('reads', 'route ls'),
  ...both('containers', 'compose run --rm -T web true', 'compose restart web'),
  ...both('containers', 'compose --env-file changed.env up -d --wait # one change'),
  ...both('containers', 'compose stop', 'compose start', 'compose kill worker', 'compose down'),
  ...both('writes', 'volume rm shop_data'),
];

const deploy = 'stack deploy --detach=false --resolve-image=never -c stack.yaml app';
const checked = '--init --health-cmd true --health-interval 1s';
const local = '--no-resolve-image busybox:lab';
const create = `${checked} ${local} sleep 1d`;

const stackSteps = [
  ...both('containers', `${deploy} # first`),
  ...both('reads', 'stack ls', 'stack ps app', 'stack services app'),
  ...both('reads', 'service ls', 'service ps app_web', 'service inspect app_web', 'service logs app_web'),
  ...both('writes', 'service ls # new login'),
  ...both('reads', 'node ls', 'node ps', 'node inspect self', 'swarm join-token worker', 'info', 'version'),
  ...onlyShoal('reads', 'stack plan --resolve-image=never -c stack.yaml app', 'stack history app'),
  ...onlyShoal('reads', 'service why app_web', 'service history app_web', 'task why app_web.1'),
  ...onlyShoal('reads', 'task exec app_web.1 true', 'node what-if h2', 'network diff h2', 'audit'),
  ...onlyShoal('reads', 'user ls', 'notify ls', 'network trace app_web.1 db:80'),
  ...onlyShoal('writes', 'doctor', 'backup create --key-file backup.key out/backup'),
  ...onlyShoal('offline', 'backup inspect out/backup', 'backup verify --key-file backup.key out/backup'),
  ...both('offline', 'compose config', 'stack config -c stack.yaml'),
  ...both('containers', `service create --name one ${create}`, 'service scale one=2'),
  ...both('containers', 'service update --env-add V=1 one', 'service rollback one'),
  ...onlyShoal('containers', 'service stop one', 'service start one', 'service rebalance one'),
  ...both('containers', 'service rm one'),
  ...both('writes', 'swarm update --task-history-limit 5'),
  ...['secret', 'config'].flatMap((noun) => [
    ...both('writes', `${noun} create word changed.env`),
    ...both('reads', `${noun} ls`, `${noun} inspect word`),
    ...onlyShoal('writes', `${noun} update word stack.yaml`, `${noun} rollback word`),
    ...both('writes', `${noun} rm word`),
  ]),
  ...both('writes', 'network create --driver overlay spare'),
  ...both('reads', 'network ls', 'network inspect spare'),
  ...both('writes', 'network rm spare'),
  ...onlyShoal('containers', `${deploy} -c more.yaml # one more service`, 'stack rollback app'),
  ...both('containers', 'stack rm --detach=false app'),
];

const built = 'compose -f built.yaml';
const pulled = 'compose -f pulled.yaml';

const imageSteps = [
  ...both('writes', `${built} build`),
  ...both('containers', `${built} up -d --build --wait # build`, `${built} down # build`),
  ...both('writes', `${pulled} pull --with-registry-auth | ${pulled} pull`),
  ...both(
    'containers',
    `service create --name far --with-registry-auth ${checked} $IMAGE sleep 1d # registry`,
  ),
  ...onlyShoal('reads', 'image outdated'),
  ...both('containers', 'service rm far # registry'),
];

const onWorker = '-H $WORKER_HOST';
const addresses = '--advertise-addr $WORKER_ADDRESS --listen-addr $WORKER_ADDRESS';

/** The worker leaves, is a cluster of its own for a while, and joins again. */
const nodeSteps = [
  ...both('writes', 'node update --label-add disk=ssd $WORKER', 'node promote $WORKER'),
  // Swarm can't demote a manager before it has joined, and the rotation waits for that.
  ...both('writes', 'swarm ca --rotate', 'node demote $WORKER'),
  ...both('writes', `${onWorker} swarm leave`, 'node rm --force $WORKER'),
  ...both('writes', `${onWorker} swarm init --autolock ${addresses}`),
  ...both('reads', `${onWorker} swarm unlock-key`),
  ...onlyShoal('writes', `${onWorker} backup create --key-file backup.key out/own # empty cluster`),
  ...both('writes', `${onWorker} swarm leave --force # manager`),
  ...onlyShoal('writes', `${onWorker} backup restore --key-file backup.key out/own`),
  ...onlyShoal('writes', `${onWorker} swarm leave --force # restored`),
  ...both(
    'writes',
    `${onWorker} swarm join ${addresses} --token $($CLI swarm join-token -q worker) $MANAGER_ADDRESS`,
  ),
];

const target = '--target $TARGET --env-file backup.env';

const volumeSteps = [
  ...onlyShoal('writes', 'volume import --node h1 $VOLUME data'),
  ...onlyShoal('containers', `service create --name store --mount src=$VOLUME,dst=/data ${create} # volume`),
  ...onlyShoal(
    'writes',
    'volume export --stop $VOLUME out/files.tar',
    'volume backup $VOLUME',
    'backup upload',
  ),
  ...onlyShoal('reads', 'volume snapshots $VOLUME', `backup snapshots ${target}`),
  ...onlyShoal('writes', `backup fetch ${target} out/fetched`),
  ...onlyShoal('containers', 'volume restore --force $VOLUME', 'volume move $VOLUME h2'),
  ...onlyShoal('containers', 'volume copy --node h1 $VOLUME $VOLUME-copy'),
  ...onlyShoal('writes', 'volume rm $VOLUME-copy # copied'),
  ...onlyShoal('containers', 'node drain --wait --move-volumes h2'),
  ...onlyShoal('writes', 'node update --availability active h2 # active'),
  ...onlyShoal('containers', 'volume assign --empty $VOLUME h2', 'service rm store # volume'),
  ...onlyShoal('writes', 'volume rm --force $VOLUME # moved'),
];

const serviceSteps = [
  ...onlyShoal(
    'containers',
    `service create --name site --route $SITE=80 ${checked} ${local} httpd -f # route`,
  ),
  ...onlyShoal('reads', 'route logs'),
  ...onlyShoal('writes', 'route retry $SITE', 'route renew $SITE', 'network grow ingress'),
  ...onlyShoal(
    'writes',
    `service create --name job --mode replicated-job --cron @daily ${local} true # schedule`,
  ),
  ...onlyShoal('containers', 'service run site true'),
  ...onlyShoal('reads', 'service runs job'),
  ...onlyShoal('containers', 'service rm site job # route and schedule'),
  ...onlyShoal('writes', 'image push busybox:lab', 'image rm busybox:lab'),
  ...onlyShoal('reads', 'import --dry-run --from $SWARM'),
];

const accessSteps = [
  ...onlyShoal('writes', 'user create ci --role view -o out/first', 'user update ci --role admin'),
  ...onlyShoal('writes', 'user renew ci -o out/renewed', 'context import ci out/renewed'),
  ...both('offline', 'context create $CLI $SHOAL_HOST | context create $CLI --docker host=$DOCKER_HOST'),
  ...both(
    'offline',
    'context ls',
    'context use $CLI | context use default',
    'context rm ci $CLI | context rm $CLI',
  ),
  ...onlyShoal('writes', 'user rm ci', 'notify add --name chat $WEBHOOK', 'notify test', 'notify rm chat'),
  ...both('offline', 'completion bash'),
];

/** The steps that run for each size and link. */
export const everydaySteps: readonly Step[] = [...projectSteps, ...stackSteps];
/** These steps don't use the project, so one size is enough. */
export const rareSteps: readonly Step[] = [...imageSteps, ...nodeSteps];
/** These steps have no limit relative to the peer, so one link and one run are enough too. */
export const ownSteps: readonly Step[] = [...volumeSteps, ...serviceSteps, ...accessSteps];

/** The commands that are no steps, with the reason. */
export const untimed: Readonly<Record<string, string>> = {
  'compose attach': 'never ends',
  'service forward': 'never ends',
  dashboard: 'never ends',
  setup: 'installs a package on hosts with systemd',
  'node reboot': 'needs hosts with systemd',
  'swarm unlock': 'needs a restart of the daemon',
  'volume update': 'needs two kernels with DRBD',
  'volume cancel': 'races with the operation that it cancels',
};

/** Returns the command of the reference, such as `compose up`. */
export function commandOf({ words }: Step): string {
  return /^completion|^[a-z]+( [a-z][a-z-]*)?/.exec(words.replace(/(-H|-f|--env-file) \S+ /, ''))![0];
}

export function nameOf(step: Step): string {
  return step.variant ? `${commandOf(step)} (${step.variant})` : commandOf(step);
}

const backupKey = 'the-key-of-the-benchmark-cluster';

/** A web service with its database, a cache and a worker. Further services only sleep. */
export function filesOf(count: number): Record<string, string> {
  // A check each second would keep the processors busy with 100 services.
  const check = (test: string) => ({ test, interval: '1m', start_period: '1m', start_interval: '1s' });
  const base = { image: 'busybox:lab', init: true, command: 'sleep 1d', healthcheck: check('true') };
  const server = { ...base, command: 'httpd -f -h /etc', healthcheck: check('wget -qO- localhost/hostname') };
  const more = Array.from({ length: count - 4 }, (_, at) => [`s${at}`, base]);
  const web = { ...server, command: 'sh -c "seq 1000; exec httpd -f -h /etc"' };
  const services = { db: server, cache: base, web, worker: base, ...Object.fromEntries(more) };
  const ofProject = {
    ...services,
    db: { ...server, volumes: ['data:/data'] },
    web: {
      ...web,
      environment: [`V=\${V:-0}`],
      depends_on: { db: { condition: 'service_healthy' }, cache: { condition: 'service_started' } },
    },
    worker: { ...base, depends_on: ['db'] },
  };
  const restarting = Object.entries(ofProject).map(([name, service]) => [
    name,
    { ...(service as object), restart: 'unless-stopped' },
  ]);
  return {
    'compose.yaml': JSON.stringify({ services: Object.fromEntries(restarting), volumes: { data: {} } }),
    'stack.yaml': JSON.stringify({ services }),
    'changed.env': 'V=1\n',
    'more.yaml': JSON.stringify({ services: { more: base } }),
    'built.yaml': JSON.stringify({
      name: 'built',
      services: { app: { ...base, image: 'app', build: 'data' } },
    }),
    'pulled.yaml': JSON.stringify({ name: 'pulled', services: { app: { image: `\${IMAGE}` } } }),
    'data/Dockerfile': 'FROM busybox:lab\nCOPY . /data\n',
    'data/rows': 'row\n'.repeat(250_000),
    'backup.key': backupKey,
    'backup.env': `RESTIC_PASSWORD=for-volumes\nSHOAL_BACKUP_KEY=${backupKey}\n`,
  };
}
