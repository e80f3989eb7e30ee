/**
 * Decides which test files `npm run test:quick` runs. A file is quick unless it is listed here, and `guard.ts` fails a quick
 * file that starts a process or opens a socket.
 */

/** The tests in these folders and their subfolders start processes or open sockets. */
const slowFolders = [
  'agent/docker-socket',
  'agent/identity',
  'agent/images',
  'agent/network/nftables',
  'agent/network/overlay',
  'cli/access',
  'cli/backups',
  'cli/client',
  'cli/clusters',
  'cli/daemon/addresses',
  'cli/daemon/service',
  'cli/notify',
  'cli/routes',
  'cli/setup/package',
  'cli/volume',
  'conformance/clients',
  'conformance/compose',
  'conformance/docker-cli',
  'deploy',
  'lab',
  'manager/api',
  'manager/images',
  'manager/volumes/operations',
  'proto/backup',
  'proto/rpc',
];

/** These files are quick, although their folder is slow. */
const quickFiles = [
  'agent/network/nftables/rule-sync',
  'cli/client/detach-keys',
  'cli/routes/flags',
  'lab/compose/random-networks-parts',
  'lab/compose/random-parts',
  'lab/operator/forms',
  'lab/setup/trait-choice',
  'manager/api/replacement',
  'proto/backup/backup-secret',
  'proto/rpc/link-version',
];

/** Slow files in all other folders, grouped by folder. The simulation's files open no sockets, but they take too long. */
const slowFilesByFolder: Readonly<Record<string, readonly string[]>> = {
  agent: ['execs', 'grpc', 'reconnecting-stream', 'returning'],
  'agent/engine': ['socket-table', 'docker-attachments', 'docker-engine', 'out-of-memory'],
  'agent/entry-address': ['keepalived'],
  'agent/migrations': ['migrations'],
  'agent/network': ['bound-ports', 'capability-probe', 'data-plane', 'data-plane-plan'],
  'agent/network/bridge': ['own-bridges', 'stale-networks'],
  'agent/network/dns': ['dns-server', 'dns-supervisor'],
  'agent/network/kernel': ['listen-backlog', 'nft-session', 'open-files', 'shell-pool', 'vanished-ports'],
  'agent/network/lost': ['end-connections'],
  'agent/network/proxy': ['port-reservations', 'tcp-proxy'],
  'agent/routes': [
    'auth',
    'changes',
    'failing-tasks',
    'inheritance',
    'late-answers',
    'limits',
    'memory',
    'newest-haproxy',
    'open-sessions',
    'options',
    'plain-http',
    'request-log',
    'responses',
    'serving',
    'sticky',
    'wildcards',
  ],
  'agent/self-tests': ['command-test', 'packet-probes'],
  'agent/streams': ['usage-meter'],
  'agent/tasks': ['secret-files'],
  'agent/volumes': ['host-directories', 'host-paths', 'load', 'paused-copy', 'volume-directory'],
  'agent/volumes/mirrors': ['drbd', 'kept-images'],
  'agent/volumes/transfer': ['kept-hashes', 'without-links'],
  cli: ['old-node', 'run-daemon', 'secrecy', 'terminal', 'usage-error'],
  'cli/completion': ['shells'],
  'cli/compose': [
    'bad-deploys',
    'commands',
    'env-file',
    'kept-settings',
    'keys',
    'lost-node',
    'renamed',
    'restarts',
    'runs',
    'shared-project',
    'some-services',
    'translation',
  ],
  'cli/daemon': ['daemon', 'shutdown-reason', 'socket-activation'],
  'cli/daemon/directory': ['truncated-files'],
  'cli/daemon/host-socket': ['host-relay'],
  'cli/dashboard': ['deploys', 'local-server', 'objects', 'page', 'routes', 'users'],
  'cli/diagnosis': ['advice', 'no-answer'],
  'cli/image': ['commands', 'push-listener'],
  'cli/output': ['quoted-values'],
  'cli/setup': ['connection', 'remote-host'],
  'conformance/docker-api': ['operations', 'recorded'],
  'conformance/raft': ['scenarios-command'],
  manager: ['caller-authorization', 'gossip-relay', 'metrics', 'overload', 'versions'],
  'manager/ca': ['certificate-issuer', 'rotation'],
  'manager/certificates': ['authority-answers', 'dns-hook', 'dns-orders', 'orders'],
  'manager/dispatcher': ['dispatcher-service', 'node-restarts'],
  'manager/dispatcher/liveness': ['keepalive-monitor'],
  'manager/leader': ['clock-reader'],
  'manager/logs': ['log-service'],
  'manager/notifications': ['http-post'],
  'manager/problems': ['pressure-problems', 'route-problems'],
  'manager/raft': ['killed-leader'],
  'manager/raft/log': ['sealed-file-writer'],
  'manager/raft/snapshot': ['snapshot-sender'],
  'manager/raft/transport': ['strangers', 'transport'],
  'manager/reports': ['wrong-reports'],
  'manager/routes': ['route-auth', 'route-limits', 'route-publisher', 'route-rules'],
  'manager/volumes': ['directories', 'removal', 'volume-advice'],
  'manager/volumes/backups': ['backups', 'checked-pipes', 'repository-checks'],
  'proto/engine': ['engine-client'],
  'proto/runtime': ['run-program'],
  quick: ['quick'],
  simulation: ['planted-bugs', 'simulation'],
  'simulation/deploys': ['deploys'],
  'simulation/rollout': ['rollout'],
  workers: ['corpus', 'pool'],
};

const slowFiles = Object.entries(slowFilesByFolder).flatMap(([folder, names]) =>
  names.map((name) => `${folder}/${name}`),
);

/** A test checks that each of these folders and files exists. */
export const listed = { folders: slowFolders, files: [...quickFiles, ...slowFiles] };

/** `name` is the path below `test/` without `.test.ts`, such as `manager/store/store`. */
export function isQuick(name: string): boolean {
  if (slowFolders.some((folder) => name.startsWith(`${folder}/`))) return quickFiles.includes(name);
  return !slowFiles.includes(name);
}
