/** Observes the inside of containers: interfaces, files, mounts, and the main process. */
import type { ComparedCluster, Observations } from './compared-cluster.ts';
import { merged, on, outputs, sortedLines, succeeds, withService } from './container-scripts.ts';
import { inputFile, lanServers } from './scenario.ts';

/** Hides addresses that have no role name. They belong to gateways and to networks that only one node has. */
function withoutOtherAddresses(observations: Observations): Observations {
  const entries = Object.entries(observations);
  return Object.fromEntries(
    entries.map(([key, text]) => [key, text.replace(/\b\d+(\.\d+){3}\b/g, '<address>')]),
  );
}

export async function observeInterfaces(cluster: ComparedCluster): Promise<Observations> {
  const addresses = 'ip -o -4 addr | awk \'$2 != "lo" { print $2, $4 }\'';
  const sourceTowards = (address: string) =>
    `ip route get ${address} 2>&1 | sed -n 's/.* src \\([^ ]*\\).*/\\1/p; s/.*unreachable.*/unreachable/p'`;
  const reaches = (address: string) => succeeds(`ping -c 1 -w 2 ${address}`);
  const stranger = cluster.addressOf(await cluster.taskIn('app_gateway', 'running'), 'app_outer');
  const neighbour = cluster.addressOf(await cluster.taskIn('app_cache', 'running'), 'app_back');
  const observations = await merged(
    outputs(cluster, await cluster.container('app_cache'), {
      'address of eth0': `${addresses} | grep eth0`,
      'interfaces with one network': addresses,
      'MTU of eth0': 'cat /sys/class/net/eth0/mtu',
      'MTU of the default route': "cat /sys/class/net/$(ip route | awk '/^default/ { print $5 }')/mtu",
      routes: 'ip route',
      'IPv6 addresses': "ip -o -6 addr | awk '{ print $2, $6 }'",
      'source address towards a task': sourceTowards(
        cluster.addressOf(await cluster.taskIn('app_db', 'running'), 'app_back'),
      ),
      'source address towards the LAN': sourceTowards(lanServers.ofHosts),
      'task on another node answers': reaches('db'),
      'large packets reach another node': succeeds('ping -c 1 -w 5 -s 8000 db'),
      'LAN answers': reaches(lanServers.ofHosts),
      'task on another network answers': reaches(stranger),
    }),
    outputs(cluster, await cluster.container('app_client'), {
      'number of interfaces with two networks': `${addresses} | wc -l`,
    }),
    outputs(cluster, await cluster.container('app_agent'), {
      'task on another network of the same node answers': reaches(neighbour),
    }),
    outputs(cluster, await cluster.container('app_published', 'second'), {
      'networks with a published port': `${addresses} | cut -d ' ' -f 2`,
    }).then(sortedLines),
    outputs(cluster, await cluster.container('app_isolated'), {
      'interfaces on an internal network': addresses,
      'default route on an internal network': "ip route | grep -c '^default' || true",
      'LAN answers on an internal network': reaches(lanServers.ofHosts),
      'own host answers on an internal network': reaches(cluster.hosts.first.address),
      'task answers on an internal network': reaches('gateway'),
    }),
    outputs(cluster, await cluster.container('app_gateway', 'second'), {
      'LAN answers on an internal and another network': reaches(lanServers.ofHosts),
    }),
  );
  return withoutOtherAddresses(observations);
}

const status = (path: string): string => `stat -c "%F %u:%g %a %s bytes" ${path}`;
const folderStatus = (path: string): string => `stat -c "%F %u:%g %a" ${path}`;
const mountOf = (path: string): string =>
  `awk '$5 == "${path}" { print $6, $(NF - 2) }' /proc/self/mountinfo`;
const tmpfsOf = (path: string): string => `awk '$2 == "${path}" { print $3, $4 }' /proc/mounts`;

async function createPayloads(cluster: ComparedCluster): Promise<void> {
  const template =
    '{{.Service.Name}} {{.Task.Slot}} {{env "COLOUR"}} {{secret "password"}} {{config "settings"}}';
  const payloads = [
    ['secret', 'password', 'hush\n'],
    ['secret', 'binary', Buffer.from(Array.from({ length: 256 }, (_, byte) => byte))],
    ['config', 'settings', 'a = 1'],
    ['config', 'twice', 'c = 3'],
    ['config', 'owned-config', 'b = 2'],
    ['config', 'node-template', 'on {{.Node.Hostname}}', '--template-driver', 'golang'],
    ['config', 'script', '#!/bin/sh\necho the script ran\n'],
    ['config', 'template', template, '--template-driver', 'golang'],
  ] as const;
  for (const [kind, name, content, ...flags] of payloads) {
    await cluster.docker(kind, 'create', ...flags, name, inputFile(cluster, name, content));
  }
}

export async function observeFiles(cluster: ComparedCluster): Promise<Observations> {
  await createPayloads(cluster);
  await cluster.hosts.second.exec('sh', '-c', 'mkdir -p /run/shared; echo of the host >/run/shared/file');
  const flags = [
    ...[
      'password',
      'source=binary,target=owned,uid=1000,gid=2000,mode=0400',
      'source=password,target=/etc/deep/key',
      'source=password,target=sub/key',
    ].flatMap((one) => ['--secret', one]),
    ...[
      'settings',
      'template',
      'node-template',
      'source=script,target=/usr/bin/script,mode=0555',
      'source=owned-config,target=etc/relative,uid=33,mode=0660',
      'source=twice,target=/once,mode=0440',
      'source=twice,target=/twice,mode=0400',
    ].flatMap((one) => ['--config', one]),
    ...[
      'type=tmpfs,target=/scratch',
      'type=tmpfs,target=/small,tmpfs-size=1M,tmpfs-mode=1770',
      'type=volume,source=data-{{.Task.Slot}},target=/data,volume-label=of=files',
      'type=volume,source=copied,target=/var',
      'type=volume,source=blank,target=/root,volume-nocopy,readonly',
      'type=volume,target=/anonymous',
      'type=bind,source=/run/shared,target=/bound,readonly',
    ].flatMap((one) => ['--mount', one]),
    ...['--env', 'COLOUR=blue'],
  ];
  return withService(cluster, 'files', 'second', flags, async (container) => ({
    ...(await outputs(cluster, container, {
      secret: `${status('/run/secrets/password')}; cat /run/secrets/password`,
      'secret with owner and mode': `${status('/run/secrets/owned')}; sha256sum /run/secrets/owned`,
      'secret with an absolute target': `${status('/etc/deep/key')}; ${folderStatus('/etc/deep')}`,
      'secret in a subdirectory': status('/run/secrets/sub/key'),
      'directory of secrets': `${folderStatus('/run/secrets')}; ls -A /run/secrets`,
      'mount of a secret': mountOf('/run/secrets/password'),
      'root can write a secret': succeeds('echo >>/run/secrets/password'),
      'root can add a file to the secrets': succeeds('touch /run/secrets/new'),
      config: `${status('/settings')}; cat /settings`,
      'config with a relative target, owner and mode': status('/etc/relative'),
      'config from a template': 'cat /template',
      'node in the template of a config': 'cat /node-template',
      // Counts the distinct file modes instead of comparing them, because Docker Swarm picks one of the two modes at random.
      'number of modes of a config that is mounted twice': 'stat -c %a /once /twice | sort -u | wc -l',
      'config as a program': 'script 2>&1 || true',
      'mount of a config': mountOf('/settings'),
      'root can write a config': succeeds('echo >>/etc/relative'),
      tmpfs: `${folderStatus('/scratch')}; ${tmpfsOf('/scratch')}`,
      'tmpfs with size and mode': `${folderStatus('/small')}; ${tmpfsOf('/small')}`,
      volume: `${folderStatus('/data')}; ${mountOf('/data')}`,
      'volume over files of the image': 'ls /var',
      'read-only volume': mountOf('/root'),
      'anonymous volume': mountOf('/anonymous'),
      'read-only bind mount': `${mountOf('/bound')}; cat /bound/file`,
      'shared memory': tmpfsOf('/dev/shm'),
      'root file system': mountOf('/'),
      'mount points': "awk '{ print $5 }' /proc/self/mountinfo | sort",
      devices: 'ls /dev',
      'root directory': 'ls -A /',
    })),
    'name and labels of a volume': (
      await container.host.engine('volume', 'inspect', '--format', '{{.Name}} {{json .Labels}}', 'data-1')
    ).stdout,
  }));
}

function processFacts(when: string): Record<string, string> {
  const fields = (names: string) => `grep -E '^(${names}):' /proc/1/status`;
  const groupFile = (old: string, unified: string) =>
    `cat /sys/fs/cgroup/${old} 2>/dev/null || cat /sys/fs/cgroup/${unified}`;
  const facts = {
    environment: "tr '\\0' '\\n' </proc/1/environ",
    'host name': 'hostname; cat /proc/sys/kernel/domainname',
    command: "tr '\\0' ' ' </proc/1/cmdline",
    'working directory': 'readlink /proc/1/cwd',
    'user and groups': fields('Uid|Gid|Groups'),
    umask: fields('Umask'),
    capabilities: fields('Cap...'),
    'seccomp and new privileges': fields('Seccomp|NoNewPrivs'),
    'ignored signals': fields('SigIgn'),
    'standard streams': "for n in 0 1 2; do readlink /proc/1/fd/$n; done | tr -d '0-9'",
    ulimits: 'cat /proc/1/limits',
    'OOM score and priority': "cat /proc/1/oom_score_adj; cut -d ' ' -f 19 /proc/1/stat",
    'memory limit': groupFile('memory/memory.limit_in_bytes', 'memory.max'),
    'CPU limit': groupFile('cpu/cpu.cfs_quota_us', 'cpu.max'),
    'CPU weight': groupFile('cpu/cpu.shares', 'cpu.weight'),
    'process limit': groupFile('pids/pids.max', 'pids.max'),
    sysctls:
      'cd /proc/sys/net; grep . core/somaxconn ipv4/ip_unprivileged_port_start ipv4/ping_group_range ipv4/ip_forward ipv4/tcp_keepalive_time',
  };
  return Object.fromEntries(Object.entries(facts).map(([key, script]) => [`${key} ${when}`, script]));
}

export async function observeProcess(cluster: ComparedCluster): Promise<Observations> {
  const templates =
    'IDS={{.Service.ID}} {{.Service.Name}} {{.Node.ID}} {{.Node.Hostname}} {{.Task.ID}} {{.Task.Name}} {{.Task.Slot}}';
  const flags = [
    ...[
      'EMPTY=',
      'SPACES= a  b ',
      'LINES=a\nb',
      'PATH=/bin',
      'UNICODE=größe',
      templates,
      'PLATFORM={{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}',
      'LABEL={{index .Service.Labels "tier"}}',
    ].flatMap((one) => ['--env', one]),
    ...[
      '--label',
      'tier=gold',
      '--container-label',
      'own=label',
      '--hostname',
      '{{.Service.Name}}-{{.Task.Slot}}.example',
    ],
    ...[
      '--user',
      '1000:2000',
      '--group',
      '3000',
      '--group',
      'root',
      '--workdir',
      '/new/folder',
      '--init',
      '--tty',
    ],
    ...[
      '--cap-add',
      'NET_ADMIN',
      '--cap-drop',
      'CHOWN',
      '--ulimit',
      'nofile=1000:2000',
      '--ulimit',
      'core=0',
      '--oom-score-adj',
      '300',
    ],
    ...[
      '--limit-memory',
      '64M',
      '--reserve-memory',
      '32M',
      '--limit-cpu',
      '0.5',
      '--reserve-cpu',
      '0.1',
      '--limit-pids',
      '50',
    ],
    ...[
      '--sysctl',
      'net.core.somaxconn=777',
      '--sysctl',
      'net.ipv4.tcp_keepalive_time=99',
      ...on('app_back'),
    ],
  ];
  return merged(
    outputs(cluster, await cluster.container('app_client'), processFacts('by default')),
    withService(cluster, 'process', 'second', flags, async (container) => ({
      ...(await outputs(cluster, container, processFacts('with flags'))),
      // Newer kernels with cgroup v1 don't show the soft memory limit.
      'soft memory limit': (
        await container.host.engine('inspect', '--format', '{{.HostConfig.MemoryReservation}}', container.id)
      ).stdout,
      'labels of the container': cluster.withRoles(
        (await container.host.engine('inspect', '--format', '{{json .Config.Labels}}', container.id)).stdout,
      ),
    })),
  );
}
