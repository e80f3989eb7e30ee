/** Makes a project's releases from a seed, and says how each must end. Pure. */
import { seededRandom } from '../../../simulation/effects/random.ts';

/** How long the program takes before it listens. A migration outlasts the minute for which a deployment is watched. */
const startSeconds = { 'at-once': 0, slowly: 10, 'after-database': 0, 'after-migration': 65 };
/** Each of these serves for some seconds, and then exits with a status. */
const ends = { 'after-8s': [8, 1], 'after-20s': [20, 1], 'ends-by-design': [20, 0] } as const;
export const images = ['busybox:lab', 'busybox:next'] as const;

export interface Release {
  /** The program answers requests with this name. */
  readonly name: string;
  readonly start: keyof typeof startSeconds;
  readonly failure: 'never' | 'at-once' | 'never-healthy' | 'wrong-port' | keyof typeof ends;
  readonly hasHealthCheck: boolean;
  /** How requests reach the program. */
  readonly entry: 'route' | 'port' | undefined;
  readonly hasData: boolean;
  readonly restarts: boolean;
  readonly replicas: number;
  /** The port to which the entry leads, and on which a good program listens. */
  readonly target: 80 | 81;
  readonly image: (typeof images)[number];
  readonly flag: '-d' | '--wait';
}

export const plainRelease: Release = {
  name: 'r0',
  start: 'at-once',
  failure: 'never',
  hasHealthCheck: false,
  entry: undefined,
  hasData: false,
  restarts: true,
  replicas: 1,
  target: 80,
  image: images[0],
  flag: '--wait',
};

/** Returns the good release that a project runs before `release`. */
export function baseOf({ entry, hasData, replicas }: Release): Release {
  return { ...plainRelease, entry, hasData, replicas };
}

/** A project keeps its entry and its data. Ten successive seeds have nearly each combination of the two. */
export function* releasesOf(seed: number): Generator<Release, never> {
  const random = seededRandom(seed);
  const pick = <const T>(...choices: T[]) => choices[random.integer(choices.length)]!;
  const [entry, hasData] = [([undefined, 'route', 'port'] as const)[seed % 3], seed % 10 < 3];
  for (let number = 1; ;) {
    const release: Release = {
      name: `r${number}`,
      start: random.integer(15) ? pick('at-once', 'at-once', 'slowly', 'after-database') : 'after-migration',
      failure: random.integer(2)
        ? pick('at-once', 'after-8s', 'after-20s', 'never-healthy', 'wrong-port')
        : pick('never', 'never', 'ends-by-design'),
      hasHealthCheck: pick(true, false),
      entry,
      hasData,
      restarts: pick(true, true, false),
      replicas: pick(1, 1, 2, 3),
      target: entry === 'port' ? pick(80, 81) : 80,
      image: pick(...images),
      flag: pick('-d', '--wait'),
    };
    if (!hasClearResult(release)) continue;
    yield release;
    number += 1;
  }
}

function hasClearResult(release: Release): boolean {
  const { start, failure, entry, hasHealthCheck, restarts } = release;
  // Only a worker that is started again ends by design.
  if (failure === 'ends-by-design') return restarts && !entry;
  // Nothing shows that this program is still starting, so it would crash after its deployment was good.
  return !(start === 'after-migration' && crashes(release) && !entry && !hasHealthCheck);
}

function crashes({ failure }: Release): boolean {
  return failure === 'at-once' || failure === 'after-8s' || failure === 'after-20s';
}

export interface Expected {
  /** A fault that nothing reveals counts as good. */
  readonly outcome: 'good' | 'rolled back' | 'stays';
  /** Otherwise a bad release may be ready for a while, and the command may end before the failure. */
  readonly isNeverReady: boolean;
  readonly losesNoRequest: boolean;
}

export function expectedOf(release: Release, running: Release): Expected {
  const { start, failure, hasHealthCheck, entry, hasData, restarts, image } = release;
  const isProbed = hasHealthCheck || entry !== undefined;
  const givesUp = start === 'after-database' && !restarts;
  const isNeverReady =
    (isProbed && (givesUp || failure === 'at-once' || failure === 'wrong-port')) ||
    (hasHealthCheck && failure === 'never-healthy') ||
    (start === 'at-once' && failure === 'at-once');
  const isBad = isNeverReady || givesUp || crashes(release);
  const outcome = !isBad ? 'good' : hasData && image !== running.image ? 'stays' : 'rolled back';
  return {
    outcome,
    isNeverReady,
    losesNoRequest: entry !== undefined && !hasData && (isNeverReady || !isBad),
  };
}

export function releaseText(release: Release): string {
  const { start, failure, hasHealthCheck, entry, hasData, restarts, replicas, image, flag } = release;
  const parts = [hasHealthCheck && 'check', entry, hasData && 'data', restarts && 'restart'];
  const rest = [...parts.filter(Boolean), `×${replicas}`, `:${release.target}`, image, flag];
  return `starts ${start}, fails ${failure}, ${rest.join(' ')}`;
}

const portOf = ({ failure, target }: Release) => (failure === 'wrong-port' ? 9000 : target);

function programOf(release: Release): string {
  const { name, start, failure } = release;
  const server = `httpd -p ${portOf(release)} -h /var/www`;
  const [seconds, status] = failure in ends ? ends[failure as keyof typeof ends] : [];
  return [
    // The database of the previous release doesn't count.
    start === 'after-database' &&
      `timeout 2 wget -qO- db:5432 | grep -qx ${name} || { echo the database is not ready; exit 1; }`,
    `sleep ${startSeconds[start]}`,
    failure === 'at-once' && 'echo a setting is missing; exit 1',
    `echo ${name} >/var/www/index.html`,
    failure !== 'never-healthy' && 'echo ok >/var/www/health',
    seconds ? `${server}; sleep ${seconds}; echo ending; exit ${status}` : `exec ${server} -f`,
  ]
    .filter(Boolean)
    .join('; ');
}

export function composeFileOf(release: Release, hostName: string, port: number): object {
  const { name, start, hasHealthCheck, entry, hasData, restarts, replicas, image } = release;
  const common = { init: true, stop_grace_period: '2s' };
  const healthcheck = {
    // With an entry, the check follows the program to a wrong port, so that only the entry reveals that.
    test: ['CMD', 'wget', '-qO-', `127.0.0.1:${entry ? portOf(release) : 80}/health`],
    interval: '10s',
    retries: 2,
    start_period: `${startSeconds[start] + 10}s`,
  };
  const app = {
    ...common,
    image,
    restart: restarts ? 'unless-stopped' : 'no',
    environment: { RELEASE: name },
    command: ['sh', '-c', programOf(release)],
    deploy: { replicas, ...(entry === 'route' && { labels: { 'shoal.route': `${hostName}=80` } }) },
    ...(entry === 'port' && { ports: [`${port}:${release.target}`] }),
    ...(hasHealthCheck && { healthcheck }),
    ...(hasData && { volumes: ['data:/data'] }),
  };
  const db = {
    ...common,
    image: images[0],
    restart: 'unless-stopped',
    command: ['sh', '-c', `echo ${name} >/var/www/index.html; sleep 20; exec httpd -f -p 5432 -h /var/www`],
  };
  const services = start === 'after-database' ? { app: { ...app, depends_on: ['db'] }, db } : { app };
  return { services, ...(hasData && { volumes: { data: {} } }) };
}
