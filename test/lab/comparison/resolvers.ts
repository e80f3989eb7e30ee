/** Observes the tasks' /etc/resolv.conf and /etc/hosts, and how C libraries resolve names with those files. */
import type { ComparedCluster, Container, Observations } from './compared-cluster.ts';
import { merged, on, outputs, sortedLines, succeeds, withService } from './container-scripts.ts';
import { lookUp } from './names.ts';
import { lanServers } from './scenario.ts';

/** Returns a script that prints the address to which the C library resolves `name`. */
const resolved = (name: string): string =>
  `ping -c 1 -w 1 ${name} 2>&1 | sed -n 's/^PING [^ ]* (\\(.*\\)):.*/\\1/p; s/^ping: bad address.*/not found/p'`;

function resolverSettings(when: string): Record<string, string> {
  return {
    [`nameserver ${when}`]: "sed -n 's/^nameserver //p' /etc/resolv.conf",
    [`search ${when}`]: "grep '^search' /etc/resolv.conf || echo none",
    [`options ${when}`]: "grep '^options' /etc/resolv.conf || echo none",
  };
}

export async function observeResolver(cluster: ComparedCluster): Promise<Observations> {
  const own = [
    '--dns',
    lanServers.ofService,
    '--dns-search',
    'own.example',
    '--dns-option',
    'ndots:2',
    '--dns-option',
    'rotate',
  ];
  const hosts = ['--host', 'fixed:192.0.2.50', '--host', 'db:192.0.2.51', '--host', 'six:2001:db8::50'];
  return merged(
    outputs(cluster, await cluster.container('app_cache'), {
      ...resolverSettings('by default'),
      hosts: 'cat /etc/hosts',
      'hostname file': 'cat /etc/hostname',
      'owners and modes of the three files':
        'stat -c "%n %u:%g %a" /etc/resolv.conf /etc/hosts /etc/hostname',
      'root can write resolv.conf': succeeds('echo >>/etc/resolv.conf'),
      'root can write hosts': succeeds(': >>/etc/hosts'),
      'name in the search domain': resolved('printer'),
      'service that the search domain has too': resolved('db'),
      'service with a trailing dot': resolved('db.'),
    }),
    outputs(cluster, await cluster.container('app_client'), {
      'own addresses in hosts with two networks': 'grep $(hostname) /etc/hosts',
    }).then(sortedLines),
    outputs(cluster, await cluster.container('app_published', 'second'), {
      'hosts with a published port': 'cat /etc/hosts',
      'owner and mode of hosts with a published port': 'stat -c "%u:%g %a" /etc/hosts',
      'root can write hosts with a published port': succeeds(': >>/etc/hosts'),
    }),
    outputs(cluster, await cluster.container('app_isolated'), resolverSettings('on an internal network')),
    withService(cluster, 'resolver', 'second', [...on('app_back'), ...own, ...hosts], (container) =>
      merged(
        outputs(cluster, container, {
          ...resolverSettings('with flags'),
          'root can write resolv.conf with ndots': succeeds(': >>/etc/resolv.conf'),
          'hosts with --host': 'cat /etc/hosts',
          'name in --dns-search': resolved('printer'),
          'service with ndots': resolved('cache'),
          'service that --host hides': resolved('db'),
        }),
        lookUp(cluster, container, {
          'server for outside names with --dns': 'origin.example',
          'service with --dns': 'cache',
          'outside name without a dot with ndots': 'nas',
        }),
      ),
    ),
    withService(
      cluster,
      'nosearch',
      'first',
      [...on('app_back'), '--dns-search', '.', '--read-only'],
      (container) =>
        outputs(cluster, container, {
          'search with --dns-search .': "grep '^search' /etc/resolv.conf || echo none",
          'root can write resolv.conf with --read-only': succeeds('echo >>/etc/resolv.conf'),
        }),
    ),
    withService(
      cluster,
      'innerdns',
      'first',
      [...on('app_inner'), '--dns', lanServers.ofService],
      (container) =>
        lookUp(cluster, container, { 'outside name with --dns on an internal network': 'origin.example' }),
    ),
    withService(
      cluster,
      'hosts',
      'second',
      [...hosts, '--network', 'app_back', '--publish', '8082:80', '--hostname', 'one.example', '--read-only'],
      (container) =>
        outputs(cluster, container, {
          'hosts with a published port, --host and --hostname': 'cat /etc/hosts',
          'root can write hosts with a published port and --read-only': succeeds(': >>/etc/hosts'),
        }),
    ),
    withService(
      cluster,
      'hostgateway',
      'second',
      ['--host', 'machine:host-gateway', '--network', 'app_back', '--publish', '8083:80'],
      (container) =>
        outputs(cluster, container, {
          'hosts with a published port and host-gateway': 'grep -e machine -e $(hostname) /etc/hosts',
        }).then(sortedLines),
    ),
    withService(cluster, 'nonetwork', 'first', [], (container) =>
      merged(
        outputs(cluster, container, resolverSettings('without a network')),
        lookUp(cluster, container, { 'service without a network': 'app_db' }),
      ),
    ),
    withService(cluster, 'hostnetwork', 'first', ['--network', 'host'], (container) =>
      outputs(cluster, container, {
        ...resolverSettings('on the host network'),
        'host name on the host network': 'hostname',
      }),
    ),
  );
}

/** Observes what a C library's getaddrinfo returns. */
function observeLibrary(
  cluster: ComparedCluster,
  library: 'glibc' | 'musl',
  ndots: boolean,
): Promise<Observations> {
  const names = {
    service: 'db',
    'tasks.SERVICE': 'tasks.www',
    'SERVICE.NETWORK': 'web.app_front',
    'host name of a task': 'dbhost',
    'name in the search domain': 'printer',
    'outside name': 'outside.example',
    'outside name without a dot': 'nas',
    'unknown name': 'nobody',
    'service without tasks': 'empty',
  };
  const suffix = `with ${library}${ndots ? ' and ndots' : ''}`;
  const scripts = Object.entries(names).map(([what, name]) => [
    `${what} ${suffix}`,
    `resolve ${name} 2>&1 | sed "s/^[^ ]*: //"`,
  ]);
  const flags = [...on('app_front'), '--network', 'app_back', ...(ndots ? ['--dns-option', 'ndots:5'] : [])];
  const look = async (container: Container) =>
    sortedLines(await outputs(cluster, container, Object.fromEntries(scripts)));
  return withService(
    cluster,
    `${library}${ndots ? '-ndots' : ''}`,
    'first',
    flags,
    look,
    `${library}-client:lab`,
  );
}

export function observeLibraries(cluster: ComparedCluster): Promise<Observations> {
  const libraries = ['glibc', 'musl'] as const;
  return merged(
    ...libraries.flatMap((library) => [false, true].map((ndots) => observeLibrary(cluster, library, ndots))),
  );
}
