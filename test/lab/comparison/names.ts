/** Observes the names that running tasks can look up, and the form of the responses. */
import { waitFor } from '../lab.ts';
import type { ComparedCluster, Container, Observations } from './compared-cluster.ts';
import type { Query, Response } from './dns-programs.ts';
import { longAlias } from './scenario.ts';

/** A plain string is a query of type A for that name. */
type Queries = Record<string, string | Query>;

/** Summarizes a DNS response as its code and records, ignoring the order of the records. */
export function summaryOf(cluster: ComparedCluster, { code, answers }: Response): string {
  return [code, ...answers.map(({ type, data }) => `${type} ${cluster.withRoles(data)}`).sort()].join(', ');
}

export async function lookUp(
  cluster: ComparedCluster,
  from: Container,
  queries: Queries,
  server?: string,
): Promise<Observations> {
  const list = Object.values(queries).map((query) => (typeof query === 'string' ? { name: query } : query));
  const responses = await cluster.ask(from, list, server);
  return Object.fromEntries(
    Object.keys(queries).map((key, index) => [key, summaryOf(cluster, responses[index]!)]),
  );
}

/** Waits until each name has the given number of addresses, because both systems need a moment to announce a task to other nodes. */
export async function waitForNames(
  cluster: ComparedCluster,
  from: Container,
  counts: Record<string, number>,
): Promise<void> {
  const queries = Object.keys(counts).map((name) => ({ name, overTcp: true }));
  await waitFor(`${from.name} in ${cluster.kind} to find ${JSON.stringify(counts)}`, 60_000, async () => {
    const found = (await cluster.ask(from, queries)).map(({ answers }) => answers.length);
    if (found.join() !== Object.values(counts).join()) throw new Error(`it finds ${found.join()}`);
    return true;
  });
}

export function reverseQuery(address: string): Query {
  return { name: `${address.split('.').reverse().join('.')}.in-addr.arpa`, type: 'PTR' };
}

/** Waits until the querying containers can resolve all names of the stack. */
export async function waitForStackNames(cluster: ComparedCluster): Promise<void> {
  await waitForNames(cluster, await cluster.container('app_client'), {
    'tasks.www': 2,
    'tasks.store': 2,
    'tasks.agent': 2,
    'tasks.published': 1,
  });
  await waitForNames(cluster, await cluster.container('app_cache'), { 'tasks.web': 2, 'tasks.virtual': 1 });
  await waitForNames(cluster, await cluster.container('app_agent'), { 'tasks.virtual': 1 });
  await waitForNames(cluster, await cluster.container('app_db', 'second'), { 'tasks.client': 1 });
  await waitForNames(cluster, await cluster.container('app_published', 'second'), { 'tasks.web': 2 });
  await waitForNames(cluster, await cluster.container('app_isolated'), { 'tasks.gateway': 1 });
  await waitForNames(cluster, await cluster.container('app_gateway', 'second'), { 'tasks.many': 16 });
}

const serviceQueries: Queries = {
  service: 'app_db',
  'short name in a stack': 'db',
  'service on the same node': 'cache',
  'own service': 'client',
  'service on two shared networks': 'web',
  'global service': 'agent',
  alias: 'www',
  'alias with dots': 'shop.example.org',
  'alias of two services': 'store',
  'alias of two services on two networks': 'shared',
  'tasks.SERVICE': 'tasks.app_web',
  'tasks.SHORT_NAME': 'tasks.db',
  'tasks.ALIAS': 'tasks.www',
  'virtual address': 'virtual',
  'tasks of a virtual address': 'tasks.virtual',
  'service with a published port': 'published',
  'tasks of a service with a published port': 'tasks.published',
  'service without tasks': 'empty',
  'tasks of a service without tasks': 'tasks.empty',
  'virtual address without tasks': 'emptyvirtual',
  'service on another network': 'app_gateway',
  'SERVICE.NETWORK': 'app_web.app_front',
  'SHORT_NAME.NETWORK': 'web.app_back',
  'ALIAS.NETWORK': 'shared.app_front',
  'tasks.SERVICE.NETWORK': 'tasks.web.app_front',
  'virtual address with its network': 'virtual.app_front',
  'SERVICE.NETWORK that it is not on': 'db.app_front',
  'SERVICE.NETWORK that the client is not on': 'gateway.app_outer',
  'SERVICE.SHORT_NETWORK_NAME': 'web.front',
  network: 'app_front',
  'upper case': 'APP_DB',
  'upper case in tasks.SERVICE': 'TASKS.Db',
  'upper case in the network': 'db.APP_BACK',
  'service with the search domain': 'cache.corp.example',
  'SERVICE.SLOT': 'app_db.1',
  'AAAA of a service': { name: 'db', type: 'AAAA' },
  'AAAA of tasks.SERVICE': { name: 'tasks.db', type: 'AAAA' },
  'MX of a service': { name: 'db', type: 'MX' },
  'TXT of a service': { name: 'db', type: 'TXT' },
  'TXT of a service that the LAN has too': { name: 'web', type: 'TXT' },
  'CNAME of a service': { name: 'db', type: 'CNAME' },
  'SRV of a service': { name: 'db', type: 'SRV' },
  'SRV of a port': { name: '_80._tcp.published', type: 'SRV' },
  'SRV of an unknown port name': { name: '_ldap._tcp.db', type: 'SRV' },
  'service over TCP': { name: 'db', overTcp: true },
};

const outsideQueries: Queries = {
  'unknown name': 'nobody',
  'unknown name with dots': 'nobody.example',
  'AAAA of an unknown name': { name: 'nobody', type: 'AAAA' },
  'outside name': 'outside.example',
  'outside name without a dot': 'nas',
  'outside name that begins with a service': 'web.example',
  'outside name over TCP': { name: 'outside.example', overTcp: true },
  'outside AAAA': { name: 'outside.example', type: 'AAAA' },
  'outside MX': { name: 'outside.example', type: 'MX' },
  'outside TXT': { name: 'outside.example', type: 'TXT' },
  'outside SRV': { name: '_ldap._tcp.outside.example', type: 'SRV' },
  'outside PTR': reverseQuery('192.0.2.10'),
  'outside name whose server fails': 'broken.example',
  'large outside response': 'large.example',
  'large outside response with EDNS': { name: 'large.example', ednsSize: 4096 },
  'large outside response over TCP': { name: 'large.example', overTcp: true },
  'server for outside names': 'origin.example',
  localhost: 'localhost',
  'host.docker.internal': 'host.docker.internal',
};

async function taskQueries(cluster: ComparedCluster): Promise<Queries> {
  const [own, near, far, web, agent] = await Promise.all([
    cluster.container('app_client'),
    cluster.container('app_cache'),
    cluster.container('app_db', 'second'),
    cluster.container('app_web', 'second'),
    cluster.container('app_agent', 'second'),
  ]);
  const [ownTask, nearTask, farTask] = await Promise.all(
    ['app_client', 'app_cache', 'app_db'].map((service) => cluster.taskIn(service, 'running')),
  );
  const [virtual] = await cluster.ask(own, [{ name: 'published' }]);
  return {
    'own task name': own.name,
    'own host name': own.hostname,
    'task name on the same node': near.name,
    'task name on another node': far.name,
    'task name on two shared networks': web.name,
    'task name of a global service': agent.name,
    'TASK_NAME.NETWORK': `${web.name}.app_front`,
    'task id': farTask!.ID,
    'SERVICE.TASK_ID': `app_db.${farTask!.ID}`,
    'SERVICE.NODE': `app_db.${cluster.hosts.second.name}`,
    'short container id on the same node': near.id.slice(0, 12),
    'short container id on another node': far.id.slice(0, 12),
    'default host name on another node': web.hostname,
    'host name on the same node': 'cachehost',
    'host name on another node': 'dbhost',
    'host name from a template': agent.hostname,
    'HOST_NAME.NETWORK': 'dbhost.app_back',
    'host name of a node': cluster.hosts.second.name,
    'AAAA of a host name': { name: 'dbhost', type: 'AAAA' },
    'PTR of the own address': reverseQuery(cluster.addressOf(ownTask!, 'app_front')),
    'PTR of a task on the same node': reverseQuery(cluster.addressOf(nearTask!, 'app_back')),
    'PTR of a task on another node': reverseQuery(cluster.addressOf(farTask!, 'app_back')),
    'PTR of a virtual address': reverseQuery(virtual?.answers[0]?.data ?? ''),
    'PTR of a task on another network': reverseQuery(
      cluster.addressOf(await cluster.taskIn('app_gateway', 'running'), 'app_outer'),
    ),
    'PTR of an unused address': reverseQuery(cluster.addressOf(farTask!, 'app_back').replace(/\d+$/, '250')),
  };
}

/** Observes standalone containers on an attachable network. */
async function observeContainers(cluster: ComparedCluster, client: Container): Promise<Observations> {
  const flags = [
    '--name',
    'plain',
    '--hostname',
    'plainhost',
    '--network',
    'app_front',
    '--network-alias',
    'simple',
  ];
  await cluster.dockerOn('second', 'run', '--detach', ...flags, 'busybox:lab', 'sleep', '1000000');
  const plain = await cluster.containerNamed('plain', 'second');
  const address = await cluster.run(plain, 'hostname -i');
  cluster.setRole(address, 'plain on app_front');
  await waitForNames(cluster, client, { plain: 1 });
  const observations = {
    ...(await lookUp(cluster, client, {
      container: 'plain',
      'CONTAINER.NETWORK': 'plain.app_front',
      'alias of a container': 'simple',
      'host name of a container': 'plainhost',
      'short id of a container': plain.id.slice(0, 12),
      'PTR of a container': reverseQuery(address),
    })),
    ...(await lookUp(cluster, plain, {
      'service from a container': 'web',
      'service on another network from a container': 'db',
      'own name from a container': 'plain',
      'own host name from a container': 'plainhost',
      'outside name from a container': 'outside.example',
    })),
  };
  await cluster.dockerOn('second', 'rm', '--force', 'plain');
  return observations;
}

export async function observeNames(cluster: ComparedCluster): Promise<Observations> {
  const client = await cluster.container('app_client');
  const published = await cluster.container('app_published', 'second');
  const isolated = await cluster.container('app_isolated');
  const gateway = await cluster.container('app_gateway', 'second');
  const ingressAddress = cluster.addressOf(await cluster.taskIn('app_published', 'running'), 'ingress');
  return {
    ...(await lookUp(cluster, client, {
      ...serviceQueries,
      ...outsideQueries,
      ...(await taskQueries(cluster)),
    })),
    ...(await lookUp(
      cluster,
      client,
      { 'service at 127.0.0.11': 'db', 'outside name at 127.0.0.11': 'outside.example' },
      '127.0.0.11',
    )),
    ...(await lookUp(cluster, await cluster.container('app_db', 'second'), {
      'service from a worker': 'client',
      'service on two networks of which one is shared': 'web',
      'alias on a network that is not shared': 'www',
    })),
    ...(await lookUp(cluster, published, {
      'service from a task with a published port': 'web',
      'own service with a published port': 'app_published',
      'own tasks with a published port': 'tasks.app_published',
      'own host name with a published port': published.hostname,
      'SERVICE.ingress': 'app_published.ingress',
      // Queries over TCP, because over UDP the result depends on whether the container already bypasses the engine's resolver.
      'PTR of the own ingress address over TCP': { ...reverseQuery(ingressAddress), overTcp: true },
    })),
    ...(await lookUp(cluster, isolated, {
      'service on an internal network': 'gateway',
      'outside name on an internal network': 'outside.example',
      'unknown name on an internal network': 'nobody',
    })),
    ...(await lookUp(cluster, gateway, {
      'own service on an internal and another network': 'gateway',
      'outside name on an internal and another network': 'outside.example',
    })),
    ...(await observeContainers(cluster, client)),
  };
}

export async function observeResponses(cluster: ComparedCluster): Promise<Observations> {
  const client = await cluster.container('app_client');
  const [service, mixed, edns, empty, outside, unknown, large, reverse] = (await cluster.ask(client, [
    { name: 'db' },
    { name: 'App_Db' },
    { name: 'db', ednsSize: 1232 },
    { name: 'db', type: 'AAAA' },
    { name: 'outside.example' },
    { name: 'nobody' },
    { name: 'large.example' },
    reverseQuery(cluster.addressOf(await cluster.taskIn('app_db', 'running'), 'app_back')),
  ])) as Response[] as [Response, Response, Response, Response, Response, Response, Response, Response];
  const gateway = await cluster.container('app_gateway', 'second');
  const [tooLong, withEdns, overTcp, fitting, ...repeated] = await cluster.ask(gateway, [
    { name: longAlias },
    { name: longAlias, ednsSize: 1232 },
    { name: longAlias, overTcp: true },
    { name: 'tasks.app_many' },
    ...Array.from({ length: 20 }, () => ({ name: 'many' })),
  ]);
  const size = (response: Response | undefined) =>
    `${response?.code}, ${response?.answers.length} records, ${response?.flags.includes('tc') ? 'truncated' : 'complete'}`;
  const sections = ({ otherRecords }: Response) => otherRecords.join() || 'none';
  return {
    'TTL of a service': String(service.answers[0]?.ttl),
    'TTL of a PTR record': String(reverse.answers[0]?.ttl),
    'TTL of an outside name': String(outside.answers[0]?.ttl),
    'flags for a service': service.flags.join(),
    'flags without records': empty.flags.join(),
    'flags for an outside name': outside.flags.join(),
    'flags for an unknown name': unknown.flags.join(),
    'flags for a large outside response': large.flags.join(),
    'case of the question and the records': `${mixed.question} ${mixed.answers[0]?.name}`,
    'other sections': sections(service),
    'other sections without records': sections(empty),
    'other sections with EDNS': sections(edns),
    'records that fit only with compression': size(fitting),
    'too many records for UDP': size(tooLong),
    'many records with EDNS': size(withEdns),
    'many records over TCP': size(overTcp),
    'first record of repeated queries':
      new Set(repeated.map(({ answers }) => answers[0]?.data)).size > 1 ? 'varies' : 'is the same',
  };
}
