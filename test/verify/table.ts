/**
 * Says which folders each check covers. A folder includes its subfolders, `FOLDER/*` means only the files directly in it, and `.` is the whole repository.
 * A check also covers its own test code, which `checks.ts` finds.
 */

const below = (parent: string, names: string) => names.split(' ').map((name) => `${parent}/${name}`);

const shared = ['package.json', 'package-lock.json', 'tsconfig.json', 'deploy/node', 'proto'];
const consensus = [...shared, ...below('manager', '* backup ca event-loop migrations model raft store')];
/** What every cluster needs to run a task. */
const scheduling = [
  ...consensus,
  ...below('manager', 'allocator dispatcher leader node-streams orchestrator scheduler stack'),
  ...below('agent', '* engine identity memory migrations tasks'),
];
/** What every test with real daemons and clients uses. */
const cluster = [
  ...scheduling,
  ...below('manager', 'api exec logs port problems reports usage'),
  ...below('agent', 'docker-socket network self-tests streams'),
  ...below('cli', '* client commands daemon daily flags output'),
  'deploy/*',
];

const compose = ['cli/compose'];
const dashboard = ['cli/dashboard'];
const diagnosis = ['agent/maintenance', 'cli/diagnosis', 'manager/maintenance', 'manager/what-if'];
const images = ['agent/images', 'manager/images'];
const monitoring = ['deploy/monitoring', 'manager/notifications'];
const routes = [
  'agent/entry-address',
  'agent/routes',
  'deploy/examples',
  'manager/certificates',
  'manager/routes',
];
const setup = [
  'cli/completion',
  'cli/import',
  'cli/setup',
  'deploy/firewalld',
  'deploy/host-socket',
  'deploy/package',
];
const volumes = ['agent/volumes', 'manager/volumes'];

const clusterWith = (...features: string[][]) => [...cluster, ...features.flat()];
const projects = clusterWith(compose, diagnosis, images, routes, volumes);
const product = [...projects, ...dashboard, ...monitoring, ...setup];
const simulated = [
  ...scheduling,
  ...compose,
  ...images,
  ...volumes,
  ...below('manager', 'api problems routes usage what-if'),
];

export interface Row {
  /** Folders and files below `test/`, and names of other checks. */
  readonly checks: readonly string[];
  readonly covers: readonly string[];
}

/** The first row that matches a check counts. */
export const table: readonly Row[] = [
  { checks: ['lint', 'tidy', 'checklist', 'tested-sentences', 'docs', 'verify'], covers: ['.'] },
  { checks: ['quick', 'workers'], covers: [...shared, 'test'] },
  { checks: ['deploy'], covers: [...product, '.ci', 'deploy/demo', 'deploy/reference'] },
  { checks: ['lab/compose/random-parts'], covers: [...shared, 'docs/compose.md', 'cli/compose/README.md'] },
  { checks: ['lab/compose/keys'], covers: [...projects, 'cli/compose/README.md'] },
  {
    checks: ['lab/compose/random-networks-parts'],
    covers: [...shared, 'docs/networks.md', 'agent/network/README.md'],
  },
  {
    checks: ['mutants', 'campaign/mutants'],
    covers: [...cluster, ...below('test', 'cli/clusters cli/daemon conformance/raft manager scenarios')],
  },
  {
    checks: [
      'conformance/raft',
      ...below('manager', 'migrations raft store'),
      ...below('bench', 'raft raft-growth raft-scale'),
    ],
    covers: scheduling,
  },
  {
    checks: [...below('manager', 'allocator model orchestrator scheduler'), 'bench/scheduler'],
    covers: scheduling,
  },
  { checks: ['simulation', ...below('campaign', 'simulate projects what-if replicated')], covers: simulated },
  {
    checks: ['agent/routes', 'cli/routes', 'manager/certificates', 'manager/routes', 'bench/routes'],
    covers: clusterWith(compose, routes),
  },
  {
    checks: ['agent/volumes', 'cli/volume', 'manager/volumes', 'bench/volumes'],
    covers: clusterWith(compose, volumes),
  },
  {
    checks: ['agent/images', 'cli/image', 'manager/images', 'bench/images'],
    covers: clusterWith(compose, images),
  },
  { checks: ['cli/setup'], covers: clusterWith(setup) },
  { checks: ['lab/volumes'], covers: clusterWith(compose, dashboard, diagnosis, volumes) },
  {
    checks: ['lab/guides'],
    covers: [...clusterWith(compose, diagnosis, images, routes, volumes), 'docs/guides'],
  },
  { checks: ['lab/services/three-managers'], covers: projects },
  { checks: below('lab', 'degraded nat networks'), covers: clusterWith(compose, diagnosis, routes) },
  {
    checks: [...below('lab', 'comparison services'), 'campaign/flags'],
    covers: clusterWith(compose, diagnosis, images, volumes),
  },
  {
    checks: [
      ...below('lab', 'compose hosts maintenance nodes operator'),
      ...below('campaign', 'compare-compose networks operator releases'),
      'bench/survival',
    ],
    covers: projects,
  },
  { checks: below('lab', 'power routes'), covers: [...projects, ...dashboard] },
  { checks: [...below('lab', 'clients setup'), 'bench/docker-socket'], covers: [...projects, ...setup] },
  {
    checks: [
      'campaign/faults',
      ...below('bench', 'convergence dataplane failover lists overload recovery startup'),
    ],
    covers: cluster,
  },
  { checks: below('lab', '* benches dashboard debian docker monitoring packages upgrade'), covers: product },
  { checks: ['agent', 'manager', 'proto'], covers: [...projects, ...monitoring] },
  { checks: ['bench', 'cli', 'conformance', 'campaign/properties'], covers: product },
];

/** The campaigns that are not test files, each with the program in `test/` that runs it. The seconds are guesses, which a pass replaces. */
export const campaigns: readonly (readonly [
  name: string,
  program: string,
  seconds: number,
  command: string,
])[] = [
  ['simulate', 'simulate', 600, 'npm run simulate -- --seeds 1000 --from random'],
  ['projects', 'simulate', 900, 'npm run simulate -- --projects --seeds 1000 --from random'],
  ['what-if', 'simulate', 900, 'npm run simulate -- --what-if --seeds 2000 --from random'],
  ['replicated', 'simulate', 1_200, 'npm run simulate -- --replicated --seeds 1000 --from random'],
  ['properties', 'seed', 900, 'SHOAL_SEED=$RANDOM npm test -- unit --all'],
  ['mutants', 'mutants', 3_600, 'npm run mutants'],
  ['faults', 'faults', 1_900, 'npm run faults -- --minutes 30'],
  ['operator', 'operator', 12_000, 'npm run operator -- --steps 500'],
  ['compare-compose', 'compare-compose', 3_000, 'npm run compare-compose -- --sequences 200 --continue'],
  ['networks', 'compare-networks', 900, 'npm run compare-networks -- --pairs 50'],
  ['releases', 'releases', 2_200, 'npm run releases -- --count 200'],
  ['flags', 'lab/docker/docker-flags.test', 200, 'npm run flags'],
];
