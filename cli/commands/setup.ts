/** shoal setup: installs or upgrades a cluster over ssh, or takes over a Docker Swarm. */

import { rmSync } from 'node:fs';
import { mkdir, mkdtemp } from 'node:fs/promises';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Command, Option } from 'commander';
import type { ListedNode } from '../../proto/api/docker.ts';
import type { Problem } from '../../proto/api/problems.ts';
import { defaultSocket } from '../../proto/engine/socket-paths.ts';
import { dockerSocketTargets } from '../../proto/options/docker-socket.ts';
import { isAgentUpgraded, isUpgraded } from '../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { isSupportedBy } from '../../proto/syntax/release.ts';
import type { ApiClient } from '../client/api-client.ts';
import { type Context, collect } from '../client/command-context.ts';
import { parseSshHost } from '../client/ssh-connection.ts';
import type { Finding } from '../diagnosis/finding.ts';
import { parseCount } from '../flags/value-parsers.ts';
import { readSecret } from '../import/import-command.ts';
import { print, printNote } from '../output/output.ts';
import { realRandom } from '../runtime.ts';
import { Fleet } from '../setup/fleet.ts';
import {
  type Architecture,
  architectures,
  describePackage,
  makeOwnPackage,
} from '../setup/package/debian-package.ts';
import { expectedProblems } from '../setup/plan.ts';
import { shell } from '../setup/programs/programs.ts';
import { Questions } from '../setup/questions.ts';
import { RemoteHost } from '../setup/remote-host.ts';
import { setUp } from '../setup/setup.ts';
import type { SocketTarget } from '../setup/socket-plan.ts';
import { takeOver } from '../setup/takeover/takeover.ts';
import { undo } from '../setup/takeover/undo.ts';
import { upgrade } from '../setup/upgrade.ts';
import { UsageError } from '../usage-error.ts';
import { createBackup } from './backup.ts';
import { reportOf } from './doctor.ts';
import { encrypts } from './encryption.ts';

const interruptedStatus = 130;

interface SetupFlags {
  readonly dryRun?: true;
  readonly upgrade?: true;
  readonly package?: string[];
  readonly openPorts?: true;
  readonly managers?: string;
  readonly encrypt?: string;
  readonly yes?: true;
  readonly ignoreDoctor?: true;
  readonly backupKeyFile?: string;
  readonly sudoPasswordStdin?: true;
  readonly replaceConnection?: true;
  readonly context?: string;
  readonly dockerGroup: boolean;
  readonly dockerSocket?: SocketTarget;
  readonly fromSwarm?: true;
  readonly undo?: true;
  readonly volume?: string[];
  readonly secret?: string[];
  readonly acceptLoss?: string[];
}

export function addSetupCommand(program: Command, context: Context): void {
  program
    .command('setup')
    .description(
      'make Debian or Ubuntu hosts a cluster over ssh, add hosts to it, upgrade it, or take over a Docker Swarm',
    )
    .argument('<host...>', 'the hosts as [USER@]HOST[:PORT]; USER is root or may use sudo')
    .option('--context <name>', 'name of the cluster on this machine (default: its present name, or shoal)')
    .option('--dry-run', 'check the hosts and show the plan, and change nothing')
    .option('--open-ports', 'add the rules that the cluster needs to ufw or firewalld, where one is active')
    .option(
      '--encrypt <true|false>',
      'encrypt the traffic between nodes (default: true; after an upgrade or takeover, if all kernels have WireGuard)',
    )
    .option('--managers <count>', 'number of managers (default 3, or 1 with fewer than three hosts)')
    .option(
      '--package <file>',
      "Debian package to install, once for each architecture (default: this client's release)",
      collect,
    )
    .option('--sudo-password-stdin', "read sudo's password from standard input")
    .option('--no-docker-group', 'add no user to the group docker, which amounts to root')
    .addOption(
      new Option(
        '--docker-socket <target>',
        'what /var/run/docker.sock serves on the hosts (default: cluster with --from-swarm, otherwise no change)',
      ).choices(dockerSocketTargets),
    )
    .option('--replace-connection', 'save the connection to this cluster even if another is saved')
    .option('--upgrade', 'make a backup, and upgrade the hosts one at a time')
    .option(
      '-y, --yes',
      'do not ask before a second cluster, a promotion, an outage, or the upgrade of the last manager',
    )
    .option('--ignore-doctor', 'with --upgrade: begin even if doctor finds problems')
    .option(
      '--backup-key-file <path>',
      "with --upgrade: file with the backup's key (default: as for backup create)",
    )
    .option('--from-swarm', 'take over the Docker Swarm of these hosts, after one short outage')
    .option('--undo', 'with --from-swarm: bring the Swarm back')
    .option(
      '--volume <name=hostname>',
      'with --from-swarm: the node whose copy of a volume is used; can be repeated',
      collect,
    )
    .option(
      '--secret <name=file>',
      'with --from-swarm: content of a secret that has a template or a plugin; can be repeated',
      collect,
    )
    .option(
      '--accept-loss <service>',
      'with --from-swarm: go on although this service has data in an anonymous volume, or an image that can’t be pulled; can be repeated',
      collect,
    )
    .action(async (hosts: string[], flags: SetupFlags) => {
      // A socket's path may have about 100 bytes, and the temporary directory of macOS takes half of that.
      const folder = await mkdtemp(join(tmpdir().length > 30 ? '/tmp' : tmpdir(), 'shoal-setup-'));
      process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
      process.once('SIGINT', () => {
        const outage = flags.fromSwarm
          ? ' If the tasks were already stopped, they stay down until then.'
          : '';
        if (!flags.dryRun) printNote(`\nRun the same command again to continue.${outage}`);
        process.exit(interruptedStatus);
      });
      await run(context, remoteHosts(hosts, folder), folder, { ...program.opts(), ...flags });
    });
}

function remoteHosts(words: readonly string[], folder: string): RemoteHost[] {
  const hosts = words.map((word, index) => {
    const url = `ssh://${word.replace(/^ssh:\/\/|\/$/g, '')}`;
    const ssh = parseSshHost(url);
    if (!ssh) throw new UsageError(`"${word}" is not a host: write [USER@]HOST[:PORT]`);
    return new RemoteHost(url, ssh, join(folder, String(index)));
  });
  const twice = hosts.find((host, index) => hosts.findIndex(({ name }) => name === host.name) !== index);
  if (twice) throw new UsageError(`${twice.name} is named twice`);
  return hosts;
}

async function run({ clock }: Context, hosts: readonly RemoteHost[], folder: string, flags: SetupFlags) {
  const managers = flags.managers === undefined ? undefined : parseCount(flags.managers, '--managers');
  if (managers === 0) throw new UsageError('--managers: a cluster needs at least 1');
  if (flags.upgrade && (managers || flags.openPorts))
    throw new UsageError(
      '--upgrade changes neither managers nor firewalls: leave out --managers and --open-ports',
    );
  if (flags.dockerSocket && (flags.upgrade || flags.undo))
    throw new UsageError(
      `--docker-socket needs a run of its own: leave out ${flags.undo ? '--undo' : '--upgrade'}`,
    );
  if (!flags.upgrade && (flags.ignoreDoctor || flags.backupKeyFile))
    throw new UsageError('--ignore-doctor and --backup-key-file need --upgrade');
  const encrypt = encrypts(flags);
  const choices = takeoverChoices(flags);
  const packages = await packagesOf(flags.package ?? [], folder);
  const fleet = new Fleet(hosts, clock, (manager) => examine(manager, flags, managers));
  const questions = new Questions();
  const consent = flags.yes ? 'given' : questions.hasTerminal ? 'ask' : 'none';
  const shared = {
    fleet,
    clock,
    ...packages,
    questions,
    isDryRun: !!flags.dryRun,
    isConfirmed: !!flags.yes,
    contextName: flags.context,
    grantsGroup: flags.dockerGroup,
    dockerSocket: flags.dockerSocket,
    replacesConnection: !!flags.replaceConnection,
  };
  const backUp = async (manager: ApiClient) => {
    const backups = join(homedir(), '.shoal', 'backups');
    await mkdir(backups, { recursive: true, mode: 0o700 });
    const time = new Date(clock.now()).toISOString().replace(/[-:]|\.\d+/g, '');
    const file = join(backups, `before-${packages.release.version}-${time}.backup`);
    await createBackup({ clock, client: () => manager }, file, { keyFile: flags.backupKeyFile });
  };
  try {
    await fleet.connect(questions, !!flags.sudoPasswordStdin);
    if (flags.upgrade) await upgrade(shared, { backUp, encrypt, ignoresDoctor: !!flags.ignoreDoctor });
    else if (flags.undo) await undo(shared);
    else if (flags.fromSwarm) {
      const { importPreview } = await import('../../manager/import-preview.ts');
      await takeOver(shared, {
        ...choices,
        encrypt,
        release: packages.release,
        preview: await importPreview(clock, realRandom),
      });
    } else
      await setUp(shared, {
        release: packages.release,
        managers,
        opensPorts: !!flags.openPorts,
        encrypt,
        consent,
      });
  } finally {
    for (const host of hosts) host.close();
  }
}

function takeoverChoices({
  fromSwarm,
  undo,
  volume = [],
  secret = [],
  acceptLoss = [],
  ...flags
}: SetupFlags) {
  if (fromSwarm && (flags.upgrade || flags.managers))
    throw new UsageError(
      '--from-swarm keeps the roles of the Swarm’s nodes: leave out --managers and --upgrade',
    );
  if (!fromSwarm && (undo || volume.length + secret.length + acceptLoss.length > 0))
    throw new UsageError('--undo, --volume, --secret and --accept-loss need --from-swarm');
  const volumes = volume.map((text) => {
    const [, name, hostname] = /^([^=]+)=(.+)$/.exec(text) ?? [];
    if (!name || !hostname) throw new UsageError(`--volume "${text}": write NAME=HOSTNAME`);
    return [name, hostname] as const;
  });
  return {
    volumes: new Map(volumes),
    secrets: new Map(secret.map(readSecret)),
    acceptedLosses: acceptLoss,
    opensPorts: !!flags.openPorts,
    dockerSocket: flags.dockerSocket,
    clientVersion: packageVersion(),
  };
}

/** Returns what `shoal doctor` finds on a manager, apart from what this run of setup expects. */
async function examine(manager: RemoteHost, flags: SetupFlags, wishedManagers: number | undefined) {
  const { api } = manager;
  const managers = (await api.get<ListedNode[]>('/nodes')).filter(({ Spec }) => Spec.Role === 'manager');
  const wished = flags.fromSwarm ? managers.length : wishedManagers;
  const expected = expectedProblems(!!flags.upgrade, managers.length, wished);
  if (!isUpgraded(await api.requireShoal())) return reportOfOwnClient(manager, expected);
  const { findings, scope } = await reportOf(api, expected);
  const isNote = ({ where, kind }: Finding) =>
    // A takeover has waited for all tasks that ran before, so what is wrong with a service is not its fault.
    (flags.fromSwarm && where.startsWith('service ')) ||
    // An upgrade may leave out some managers.
    (where === 'cluster' && kind === 'unchecked' && !managers.every(isAgentUpgraded));
  return {
    scope,
    findings: findings.map((found) => (isNote(found) ? { ...found, note: true as const } : found)),
  };
}

/** A manager of the previous release leaves the judgement of the hosts to its client. */
async function reportOfOwnClient(manager: RemoteHost, expectedIds: readonly string[]) {
  // The status is 1 after findings and after errors, but only findings are JSON.
  const script = `shoal -H unix://${defaultSocket} doctor --format json 2>/dev/null || true`;
  const output = await manager.run(shell('doctor', script));
  if (output.trim() === '')
    throw new ShoalError('unavailable', `doctor has failed on ${manager.name}: run it there to see why`);
  const problems = await manager.api.get<Problem[]>('/swarm/problems');
  const isExpected = ({ what }: Finding) =>
    problems.some(({ ID, Cause }) => expectedIds.includes(ID) && Cause === what);
  const findings: Finding[] = JSON.parse(output);
  return { scope: 'in the cluster', findings: findings.filter((found) => !isExpected(found)) };
}

async function packagesOf(files: readonly string[], folder: string) {
  const given = await Promise.all(files.map(async (path) => ({ path, ...(await describePackage(path)) })));
  const version = given[0]?.version ?? packageVersion();
  const kinds = given.map(({ architecture }) => architecture);
  if (given.some((one) => one.version !== version) || new Set(kinds).size < kinds.length)
    throw new ShoalError(
      'invalid-argument',
      '--package: give one file for each architecture, all of the same version',
    );
  if (!isSupportedBy(packageVersion(), version))
    throw new ShoalError(
      'invalid-argument',
      `--package: Shoal ${version} is too old for this client of Shoal ${packageVersion()}: use the client of Shoal ${version}`,
    );
  const paths = new Map(given.map(({ architecture, path }) => [architecture, path]));
  return {
    release: { version, architectures: given.length > 0 ? kinds : architectures },
    packageFor: async (architecture: string) => {
      if (!paths.has(architecture)) {
        print(`Making the package of Shoal ${version} for ${architecture}.`);
        paths.set(architecture, await makeOwnPackage(architecture as Architecture, folder));
      }
      return paths.get(architecture)!;
    },
  };
}
