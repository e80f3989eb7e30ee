/** shoal swarm: create, join, leave and manage a cluster. */

import type { Command } from 'commander';
import type { Info } from '../../proto/api/docker.ts';
import { isPrivateAddress } from '../../proto/networks/nat.ts';
import { hiddenToken } from '../../proto/objects/access.ts';
import type { Cluster, ClusterNode } from '../../proto/objects/objects.ts';
import {
  checkImagesLabel,
  cleanupAfterLabel,
  cleanupMinFreeLabel,
  defaultMaxReplicas,
  defaultRestartGraceMs,
  encryptLabel,
  encryptsTraffic,
  maxReplicasLabel,
  restartGraceLabel,
  returnWithinLabel,
  selfHealingLabel,
} from '../../proto/options/cluster-settings.ts';
import { wireguardPorts } from '../../proto/options/ports.ts';
import { allowLabel, grants } from '../../proto/options/privilege-grants.ts';
import { raisedLimitsLabel, withRaisedLimits } from '../../proto/options/raised-limits.ts';
import { entryAddressesOf, entryAddressLabel } from '../../proto/routes/settings.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { plainShoal, shoal } from '../../proto/syntax/recommended-commands.ts';
import { type Context, collect } from '../client/command-context.ts';
import { addBackupFlags, type BackupFlags, backupKeysNote, backupLabelsOf } from '../flags/backup-flags.ts';
import { checkLogDriver, type LogFlags, taskDefaultsOf } from '../flags/log-flags.ts';
import {
  addDnsHookFlags,
  addRouteSettingFlags,
  agreementNote,
  type RouteSettingFlags,
  readRouteSettings,
  withPinnedDnsHook,
} from '../flags/route-flags.ts';
import {
  parseAvailability,
  parseBoolean,
  parseChoice,
  parseCount,
  parseDuration,
} from '../flags/value-parsers.ts';
import { print, printNote } from '../output/output.ts';
import { refuseFlags, UsageError } from '../usage-error.ts';
import { printCleanupPlans } from './cleanup-plan.ts';
import { announceEncryption, encrypts } from './encryption.ts';
import { changedEntryAddresses, printEntryChange } from './entry-address.ts';
import { printWarnings } from './service/service-edit.ts';
import { addCa } from './swarm-ca.ts';
import { updateSwarm } from './swarm-spec.ts';
import { addUnlock, formerKeysNote, printUnlockKey } from './swarm-unlock.ts';

export function addSwarmCommands(program: Command, context: Context): void {
  const swarm = program.command('swarm').description('manage the cluster');
  addInit(swarm, context);
  addJoin(swarm, context);
  addJoinToken(swarm, context);
  addLeave(swarm, context);
  addUpdate(swarm, context);
  addUnlock(swarm, context);
  addCa(swarm, context);
}

interface InitFlags extends RouteSettingFlags {
  advertiseAddr?: string;
  listenAddr?: string;
  availability: string;
  autolock?: boolean;
  encrypt?: string | true;
  forceNewCluster?: boolean;
  defaultAddrPool?: string[];
  dataPathPort?: string;
  dataPathAddr?: string;
  maxSnapshots?: string;
  snapshotInterval?: string;
  defaultAddrPoolMaskLength?: string;
  taskHistoryLimit?: string;
  certExpiry?: string;
  dispatcherHeartbeat?: string;
}

function addInit(swarm: Command, context: Context): void {
  const command = swarm
    .command('init')
    .description('create a cluster with this node as its first manager')
    .option('--advertise-addr <address>', 'address advertised to other nodes (HOST[:PORT])')
    .option('--listen-addr <address>', "listen address (default: the daemon's --listen-addr)")
    .option('--availability <availability>', 'availability of the node: active, pause or drain', 'active')
    .option('--autolock', 'enable manager autolocking (an unlock key is required to start a stopped manager)')
    .option(
      '--force-new-cluster',
      'recover from a lost quorum by making this node the only manager; never start the old managers again',
    )
    .option('--default-addr-pool <cidr>', 'default address pool in CIDR format', collectCommas)
    .option(
      '--default-addr-pool-mask-length <length>',
      'subnet mask length for the address pool (default 24)',
    )
    .option('--data-path-addr <address>', 'address or interface to use for data path traffic')
    .option('--data-path-port <port>', 'port to use for data path traffic (default 4789)');
  settingOptions(command).action((flags: InitFlags) => init(context, flags));
  refuseFlags(command, ['--external-ca <specification>']);
}

async function init(context: Context, flags: InitFlags): Promise<void> {
  if (flags.forceNewCluster && flags.encrypt !== undefined)
    throw new UsageError(
      `--force-new-cluster keeps the settings: run \`${shoal} swarm update --encrypt\` afterwards`,
    );
  const client = context.client();
  const routeSettings = readRouteSettings(flags);
  if (routeSettings || encrypts(flags)) await client.requireShoal();
  const nodeId = await client.post<string>('/swarm/init', initBody(flags));
  if (routeSettings)
    await updateSwarm(context, (spec) => ({
      ...spec,
      Labels: { ...spec.Labels, ...routeSettings(spec.Labels) },
    }));
  const info = await client.get<Info>('/info');
  const cluster = await client.get<Cluster>('/swarm');
  const address = managerAddress(info, flags.advertiseAddr);
  print(`Swarm initialized: current node (${nodeId}) is now a manager.\n`);
  printJoin('worker', cluster.JoinTokens.Worker, address);
  print(
    `To add a manager to this swarm, run '${shoal} swarm join-token manager' and follow the instructions.\n`,
  );
  if (encryptsTraffic(cluster))
    print(
      `Traffic between nodes is encrypted, so their firewalls must allow ${wireguardPorts.join(' and ')}/udp.\n`,
    );
  if (routeSettings) print(agreementNote(flags, cluster.Spec.Labels));
  if (flags.autolock) await printUnlockKey(context);
  noteAddress(info.Swarm, flags);
}

/** The first manager has nobody to ask whether it is behind NAT. */
function noteAddress({ NodeAddr: host, AddressWarning }: Info['Swarm'], flags: InitFlags): void {
  const setting =
    'set "advertise-addr" in /etc/shoal/shoald.json to an address that the other nodes can reach, and run `systemctl restart shoald`';
  if (AddressWarning)
    printNote(
      `Warning: this host doesn't have the address ${host}, and has not reached itself there. Behind NAT, the cluster's port must be open and forwarded to this host, also for the host's own connections (NAT loopback). Otherwise ${setting}.`,
    );
  else if (!flags.advertiseAddr && isPrivateAddress(host))
    printNote(
      `This node advertises the private address ${host}. If nodes will join from other networks, first ${setting}.`,
    );
}

/** Adds the options that init and update share. */
function settingOptions(command: Command): Command {
  return addRouteSettingFlags(command)
    .option(
      '--encrypt [true|false]',
      'encrypt all traffic between nodes with WireGuard, which also lets it pass NAT (on in a new cluster)',
    )
    .option('--task-history-limit <count>', 'task history retention limit (default 5)')
    .option('--cert-expiry <duration>', 'validity period for node certificates (default 2160h)')
    .option(
      '--dispatcher-heartbeat <duration>',
      'time between heartbeats of nodes; a node is down after missing three (default 1s)',
    )
    .option('--snapshot-interval <count>', 'number of log entries between Raft snapshots (default 10000)')
    .option('--max-snapshots <count>', 'number of additional Raft snapshots to retain');
}

/** Collects a repeatable option that also accepts comma-separated values. */
function collectCommas(value: string, previous: string[] | undefined): string[] {
  return [...(previous ?? []), ...value.split(',')];
}

function initBody(flags: InitFlags) {
  const autolock = flags.autolock ?? false;
  return {
    ...(flags.listenAddr ? { ListenAddr: flags.listenAddr } : {}),
    ...(flags.advertiseAddr ? { AdvertiseAddr: flags.advertiseAddr } : {}),
    ...(flags.defaultAddrPool ? { DefaultAddrPool: flags.defaultAddrPool } : {}),
    ...(flags.defaultAddrPoolMaskLength
      ? { SubnetSize: parseCount(flags.defaultAddrPoolMaskLength, '--default-addr-pool-mask-length') }
      : {}),
    ...(flags.dataPathAddr ? { DataPathAddr: flags.dataPathAddr } : {}),
    ...(flags.dataPathPort ? { DataPathPort: parseCount(flags.dataPathPort, '--data-path-port') } : {}),
    ForceNewCluster: flags.forceNewCluster ?? false,
    AutoLockManagers: autolock,
    Availability: parseAvailability(flags.availability),
    Spec: {
      EncryptionConfig: { AutoLockManagers: autolock },
      ...specOf(flags),
      ...(flags.encrypt !== undefined && { Labels: { [encryptLabel]: String(encrypts(flags)) } }),
    },
  };
}

/** Converts the flags to the matching parts of a cluster's spec. */
function specOf(flags: Omit<Partial<InitFlags>, 'autolock'>) {
  const raft = {
    ...(flags.snapshotInterval
      ? { SnapshotInterval: parseCount(flags.snapshotInterval, '--snapshot-interval') }
      : {}),
    ...(flags.maxSnapshots ? { KeepOldSnapshots: parseCount(flags.maxSnapshots, '--max-snapshots') } : {}),
  };
  return {
    ...(Object.keys(raft).length > 0 ? { Raft: raft } : {}),
    ...(flags.taskHistoryLimit
      ? {
          Orchestration: {
            TaskHistoryRetentionLimit: parseCount(flags.taskHistoryLimit, '--task-history-limit'),
          },
        }
      : {}),
    ...(flags.certExpiry
      ? { CAConfig: { NodeCertExpiry: parseDuration(flags.certExpiry, '--cert-expiry') } }
      : {}),
    ...(flags.dispatcherHeartbeat
      ? {
          Dispatcher: { HeartbeatPeriod: parseDuration(flags.dispatcherHeartbeat, '--dispatcher-heartbeat') },
        }
      : {}),
  };
}

function managerAddress(info: Info, advertised: string | undefined): string {
  const listed = info.Swarm.RemoteManagers?.find((manager) => manager.Addr.startsWith(info.Swarm.NodeAddr));
  if (listed) return listed.Addr;
  const address = advertised ?? info.Swarm.NodeAddr;
  return /:\d+$/.test(address) ? address : `${address}:2377`;
}

function printJoin(role: 'worker' | 'manager', token: string, address: string): void {
  print(
    `To add a ${role} to this swarm, run the following command:\n\n    shoal swarm join --token ${token} ${address}\n`,
  );
}

function addJoin(swarm: Command, context: Context): void {
  swarm
    .command('join')
    .description('join a cluster as a worker or manager, depending on the token')
    .argument('<address>', 'address of a manager (HOST:PORT)')
    .requiredOption('--token <token>', `join token (${plainShoal} swarm join-token worker|manager)`)
    .option('--advertise-addr <address>', 'address advertised to other nodes (HOST[:PORT])')
    .option('--listen-addr <address>', 'listen address, used if the node is a manager')
    .option('--data-path-addr <address>', 'address or interface to use for data path traffic')
    .option('--availability <availability>', 'availability of the node: active, pause or drain', 'active')
    .action(async (address: string, flags: { token: string } & InitFlags) => {
      const client = context.client();
      const answer = await client.post<{ Warnings?: string[] } | undefined>('/swarm/join', {
        RemoteAddrs: [/:\d+$/.test(address) ? address : `${address}:2377`],
        JoinToken: flags.token,
        Availability: parseAvailability(flags.availability),
        ...(flags.advertiseAddr ? { AdvertiseAddr: flags.advertiseAddr } : {}),
        ...(flags.listenAddr ? { ListenAddr: flags.listenAddr } : {}),
        ...(flags.dataPathAddr ? { DataPathAddr: flags.dataPathAddr } : {}),
      });
      const info = await client.get<Info>('/info');
      print(`This node joined a swarm as a ${info.Swarm.ControlAvailable ? 'manager' : 'worker'}.`);
      printWarnings(answer?.Warnings?.map((words) => `Warning: ${words}`));
    });
}

function addJoinToken(swarm: Command, context: Context): void {
  swarm
    .command('join-token')
    .description('print or rotate the token for joining nodes')
    .argument('<role>', 'worker or manager')
    .option('--rotate', 'rotate the join token; the old token stops working')
    .option('-q, --quiet', 'only display the token')
    .action(async (roleText: string, flags: { rotate?: boolean; quiet?: boolean }) => {
      const role = parseChoice(roleText, 'role', ['worker', 'manager'] as const);
      const client = context.client();
      if (flags.rotate) {
        await updateSwarm(context, (spec) => spec, {
          [role === 'worker' ? 'rotateWorkerToken' : 'rotateManagerToken']: 'true',
        });
        if (!flags.quiet) print(`Successfully rotated ${role} join token.\n`);
      }
      const cluster = await client.get<Cluster>('/swarm');
      const token = role === 'worker' ? cluster.JoinTokens.Worker : cluster.JoinTokens.Manager;
      if (!token || token === hiddenToken)
        throw new ShoalError(
          'permission-denied',
          'join tokens need the role admin. Ask an admin of the cluster',
        );
      if (flags.quiet) return print(token);
      printJoin(role, token, managerAddress(await client.get<Info>('/info'), undefined));
    });
}

function addLeave(swarm: Command, context: Context): void {
  swarm
    .command('leave')
    .description('leave the cluster')
    .option('-f, --force', 'force a manager to leave; its cluster state is kept for 7 days')
    .option(
      '--undo [name]',
      'undo a forced leave by restoring the saved state with this name (default: the latest)',
    )
    .action(async (flags: { force?: boolean; undo?: string | true }) => {
      if (flags.undo !== undefined) return undoLeave(context, flags.undo === true ? '' : flags.undo);
      const query: Record<string, string> = flags.force ? { force: 'true' } : {};
      const answer = await context
        .client()
        .post<{ Warnings?: string[]; Note?: string } | undefined>('/swarm/leave', undefined, query);
      print('Node left the swarm.');
      if (answer?.Note) process.stderr.write(`${answer.Note}\n`);
      printWarnings(answer?.Warnings?.map((words) => `Warning: ${words}`));
    });
}

async function undoLeave(context: Context, name: string): Promise<void> {
  const client = context.client();
  await client.post('/swarm/leave/undo', undefined, { name });
  const { Swarm } = await client.get<Info>('/info');
  const isLocked = Swarm.LocalNodeState === 'locked';
  print(`This node is back in its swarm${isLocked ? ', and locked: run `shoal swarm unlock`' : ''}.`);
}

function addUpdate(swarm: Command, context: Context): void {
  const command = swarm
    .command('update')
    .description("update the cluster's settings")
    .option(
      '--autolock [true|false]',
      'enable manager autolocking (an unlock key is required to start a stopped manager)',
    )
    .option(
      '--allow-privileges <list>',
      `host privileges that services may use: all, none, or a list of ${grants.join(',')} (default none)`,
    )
    .option(
      '--return-within <duration>',
      'how long after expiry a node can renew its certificate (default 720h; 0s to disable)',
    )
    .option(
      '--max-replicas <count>',
      `maximum number of replicas per service (default ${defaultMaxReplicas})`,
    )
    .option(
      '--limit <name=number>',
      'raise a limit of stacks or routes for the requests of admins (an empty number restores the default)',
      collect,
    )
    .option(
      '--restart-grace <duration>',
      `how long tasks stay on a node while its daemon restarts (default ${formatDurationMs(defaultRestartGraceMs)}; 0s to disable)`,
    )
    .option(
      '--self-healing [true|false]',
      'let nodes repair themselves, and keep tasks and traffic away from nodes that fail their self-tests (default true)',
    )
    .option(
      '--check-images [true|false]',
      'check daily whether the tags of services point to other images, and notify the webhooks (default false)',
    )
    .option(
      '--cleanup-after <duration>',
      'remove images and stopped containers that were unused for this long, except images needed by services or rollbacks (default 0s: off)',
    )
    .option(
      '--cleanup-min-free <percent>',
      'remove unused images and stopped containers, oldest first, while free disk space is below this percentage (default 0%: off)',
    )
    .option(
      '--entry-address <address>',
      'unused address that one serving node on its LAN holds, for routes and published ports; one each for IPv4 and IPv6 (empty: remove those not given)',
      collect,
    )
    .option('--log-driver <driver>', 'logging driver for services that name none (empty: each engine’s own)')
    .option('--log-opt <key=value>', 'options of that driver; max-size=-1 turns off the size limit', collect)
    .option(
      '--dry-run',
      'show what the cleanup policy would remove or what --encrypt would do, and change nothing',
    );
  addBackupFlags(command);
  addDnsHookFlags(settingOptions(command)).action((flags: UpdateFlags) =>
    Object.keys(flags).length === 0 ? command.outputHelp() : update(context, flags),
  );
  refuseFlags(command, ['--external-ca <specification>']);
}

interface UpdateFlags extends Omit<InitFlags, 'autolock'>, BackupFlags, LogFlags {
  autolock?: string | boolean;
  allowPrivileges?: string;
  returnWithin?: string;
  maxReplicas?: string;
  limit?: string[];
  restartGrace?: string;
  selfHealing?: string | boolean;
  checkImages?: string | boolean;
  cleanupAfter?: string;
  cleanupMinFree?: string;
  entryAddress?: string[];
  dryRun?: true;
}

async function update(context: Context, flags: UpdateFlags): Promise<void> {
  const encrypt = encrypts(flags);
  if (encrypt !== undefined) await announceEncryption(context, encrypt);
  const { encrypt: _, ...others } = flags;
  if (flags.dryRun)
    return encrypt !== undefined && Object.keys(others).length === 1
      ? print('Nothing was changed.')
      : printCleanupPlans(context, others);
  const switchOf = (value: string | boolean | undefined, flag: string) =>
    value === undefined ? undefined : parseBoolean(String(value), flag);
  const autolock = switchOf(flags.autolock, '--autolock');
  const selfHealing = switchOf(flags.selfHealing, '--self-healing');
  const checkImages = switchOf(flags.checkImages, '--check-images');
  const { allowPrivileges, returnWithin, maxReplicas, restartGrace, cleanupAfter, cleanupMinFree } = flags;
  if (flags.entryAddress) await context.client().requireShoal();
  const formerAddresses = flags.entryAddress
    ? entryAddressesOf(await context.client().get<Cluster>('/swarm'))
    : [];
  const entryAddresses = flags.entryAddress && changedEntryAddresses(formerAddresses, flags.entryAddress);
  const labels = {
    ...(entryAddresses && { [entryAddressLabel]: entryAddresses.join() }),
    ...(allowPrivileges !== undefined && { [allowLabel]: allowPrivileges }),
    ...(returnWithin !== undefined && { [returnWithinLabel]: returnWithin }),
    ...(maxReplicas !== undefined && { [maxReplicasLabel]: maxReplicas }),
    ...(restartGrace !== undefined && { [restartGraceLabel]: restartGrace }),
    ...(selfHealing !== undefined && { [selfHealingLabel]: String(selfHealing) }),
    ...(checkImages !== undefined && { [checkImagesLabel]: String(checkImages) }),
    ...(cleanupAfter !== undefined && { [cleanupAfterLabel]: cleanupAfter }),
    ...(cleanupMinFree !== undefined && { [cleanupMinFreeLabel]: cleanupMinFree }),
    ...(encrypt !== undefined && { [encryptLabel]: String(encrypt) }),
    ...backupLabelsOf(flags),
  };
  if (flags.logDriver) checkLogDriver(flags.logDriver, await context.client().get<ClusterNode[]>('/nodes'));
  const changes = specOf(flags);
  const routeSettings = readRouteSettings(await withPinnedDnsHook(flags, context.client()));
  if (routeSettings) await context.client().requireShoal();
  const change = (spec: Cluster['Spec']) => ({
    ...spec,
    Labels: {
      ...spec.Labels,
      ...labels,
      ...routeSettings?.(spec.Labels),
      ...(flags.limit && {
        [raisedLimitsLabel]: withRaisedLimits(spec.Labels[raisedLimitsLabel], flags.limit),
      }),
    },
    Orchestration: { ...spec.Orchestration, ...changes.Orchestration },
    CAConfig: { ...spec.CAConfig, ...changes.CAConfig },
    Dispatcher: { ...spec.Dispatcher, ...changes.Dispatcher },
    Raft: { ...spec.Raft, ...changes.Raft },
    TaskDefaults: taskDefaultsOf(spec, flags),
    ...(autolock === undefined ? {} : { EncryptionConfig: { AutoLockManagers: autolock } }),
  });
  const before = await updateSwarm(context, change, flags.force && { force: 'true' });
  print('Swarm updated.');
  if (routeSettings) print(agreementNote(flags, (await context.client().get<Cluster>('/swarm')).Spec.Labels));
  if (flags.backupTarget || flags.backupSecret) print(backupKeysNote);
  if (autolock) await printUnlockKey(context);
  if (autolock && !before.EncryptionConfig.AutoLockManagers) printNote(formerKeysNote);
  if (entryAddresses) await printEntryChange(context.client(), formerAddresses, entryAddresses);
}
