/** The layout of `--help`: long lists of flags and commands are grouped, and examples follow them. */
import { type Command, Help, type Option } from 'commander';
import { examples } from './examples.ts';

/**
 * Maps each heading to its flags or commands, the most used first. `health-*` matches all names with that prefix, and `env` also
 * matches `env-add` and `env-rm`.
 */
type Groups = Readonly<Record<string, string>>;

const serviceFlags: Groups = {
  'Common options':
    'name image args replicas mode env env-file publish route network mount secret config label force rollback dry-run show-values detach quiet with-registry-auth no-resolve-image help',
  'Placement and resources':
    'constraint placement-pref replicas-max-per-node limit-* reserve-* memory-* generic-resource gpu gpus runtime rebalance',
  'Updates and rollbacks': 'update-* rollout-share rotate rollback-*',
  'Health checks and restarts': 'health-* no-healthcheck restart-* drain partition stop-on-isolation',
  Container:
    'entrypoint user group workdir hostname container-label init read-only tty stop-* log-* shm-size ulimit sysctl oom-score-adj isolation',
  Networking:
    'route-auth-for route-certificate route-header route-error-page route-wait endpoint-mode host dns dns-*',
  'Volumes and backups': 'backup backup-* volume-*',
  Jobs: 'cron cron-* job-timeout max-concurrent',
  Autoscaling: 'autoscale-max autoscale-*',
  Privileges: 'cap-* device security-opt privileged ipc pid docker-socket',
};

const swarmFlags: Groups = {
  'Common options': 'advertise-addr listen-addr availability autolock force-new-cluster dry-run help',
  Networking: 'encrypt entry-address default-addr-* data-path-*',
  'Routes and their certificates': 'acme-* route-*',
  Backups: 'backup-* force',
  'Services and cleanup':
    'allow-privileges max-replicas limit task-history-limit check-images log-* cleanup-*',
  Nodes:
    'return-within restart-grace self-healing cert-expiry dispatcher-heartbeat snapshot-interval max-snapshots',
};

const safeguardFlags = 'rollback-on-failure no-rollback-on-failure backup-first no-backup-first';

const flagGroups: Readonly<Record<string, Groups>> = {
  setup: {
    'Common options': 'context dry-run open-ports managers encrypt package yes help',
    Access: 'sudo-password-stdin no-docker-group docker-socket replace-connection',
    Upgrades: 'upgrade ignore-doctor backup-key-file',
    'Taking over a Docker Swarm': 'from-swarm undo volume secret accept-loss',
  },
  'service create': serviceFlags,
  'service update': serviceFlags,
  'swarm init': swarmFlags,
  'swarm update': swarmFlags,
  'stack deploy': {
    'Common options': 'compose-file env-file detach prune quiet message show-values plan-version yes help',
    Images: 'resolve-image with-registry-auth',
    Safeguards: safeguardFlags,
  },
  'compose run': {
    'Common options': 'env entrypoint user workdir no-tty no-deps remove-orphans import-mounts yes help',
    Images: 'build no-build quiet-build pull with-registry-auth no-resolve-image',
    Safeguards: 'backup-first no-backup-first',
  },
  'compose up': {
    'Common options': 'detach wait wait-timeout dry-run show-values format plan-version message yes help',
    'Mounted files': 'import-mounts use-local use-cluster',
    Images: 'build no-build quiet-build pull with-registry-auth no-resolve-image',
    Services: 'scale volume-copies remove-orphans force-recreate no-recreate no-deps renew-anon-volumes',
    Safeguards: safeguardFlags,
    Logs: 'timestamps no-color no-log-prefix',
  },
};

const commandGroups: Readonly<Record<string, Groups>> = {
  '': {
    Applications: 'compose stack service task',
    Resources: 'volume secret config network route image',
    Cluster: 'setup context swarm node user backup import',
    Monitoring: 'doctor dashboard notify audit info',
    'Other commands': 'version completion help',
  },
  compose: {
    'Deploy the project': 'up down build pull',
    'Control its services': 'stop start restart kill',
    'Work in containers': 'exec run attach cp',
    'Inspect the project': 'ps logs top stats config ls',
    'Other commands': 'help',
  },
  service: {
    'Change services': 'create update scale rollback stop start rebalance rm',
    'Inspect services': 'ls ps logs why inspect history runs',
    'Other commands': 'run forward help',
  },
  volume: {
    'Manage volumes': 'ls inspect update rm',
    'Back up and restore': 'backup snapshots restore',
    'Move data': 'move copy assign import export cancel',
    'Other commands': 'help',
  },
};

/** Arranges the help of `command`. `path` is the command's full name, such as `service create`. */
export function arrangeHelp(command: Command, path: string): void {
  const [flags, commands] = [flagGroups[path], commandGroups[path]];
  const plain = new Help();
  command.configureHelp({
    sortOptions: true,
    // By default, Commander orders the groups by the declaration order of their items.
    groupItems: (_declared, visible, groupOf) => plain.groupItems(visible, visible, groupOf),
    ...(flags && { visibleOptions: () => grouped(plain.visibleOptions(command), flags) }),
    ...(commands && {
      visibleCommands: () => grouped(plain.visibleCommands(command), commands),
    }),
  });
  const texts = examples[path]?.map((one) => `  # ${one.comment}\n  ${one.command}`);
  if (texts) command.addHelpText('after', `\nExamples:\n${texts.join('\n\n')}`);
}

/** Assigns each item its heading, and sorts the items. Items that are in no group come last. */
function grouped<T extends Command | Option>(items: T[], groups: Groups): T[] {
  const left = new Set(items);
  const sorted: T[] = [];
  for (const [heading, patterns] of Object.entries(groups)) {
    for (const pattern of patterns.split(' ')) {
      const form = new RegExp(`^${pattern.replace('*', '.*')}(-add|-rm)?$`);
      for (const item of [...left].filter((one) => form.test(one.name()))) {
        item.helpGroup(`${heading}:`);
        left.delete(item);
        sorted.push(item);
      }
    }
  }
  return [...sorted, ...left];
}
