/**
 * The main program of shoald. In: flags and signals. Out: the API on its sockets, metrics, a log on standard error. It reads its
 * flags, creates the adapters to the machine and passes them to the daemon. It holds no state of its own.
 */

import { accessSync, constants, mkdirSync, writeFileSync } from 'node:fs';
import type { Server } from 'node:http';
import type { Socket } from 'node:net';
import { hostname } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import { CommanderError } from 'commander';
import { relaySockets } from '../agent/docker-socket/relay.ts';
import { DockerEngine } from '../agent/engine/docker/docker-engine.ts';
import { PullRecord } from '../agent/engine/docker/pull-record.ts';
import type { Engine } from '../agent/engine/engine.ts';
import { SimulatedEngine } from '../agent/engine/simulated/simulated-engine.ts';
import { Drbd } from '../agent/volumes/mirrors/drbd.ts';
import { EngineMounts } from '../agent/volumes/mirrors/engine-mounts.ts';
import { inheritedSockets, withInherited } from '../manager/api/inherited-sockets.ts';
import { type ApiListener, type ListenOptions, listen, removeStaleSocket } from '../manager/api/listeners.ts';
import { type Api, type ApiOptions, createApi } from '../manager/api/server.ts';
import { defaultHost, hostRelaySocket } from '../proto/engine/socket-paths.ts';
import { gossipPort } from '../proto/options/ports.ts';
import { leadsToRoots, readCertificates } from '../proto/pki/certificate.ts';
import { messageOf, ShoalError } from '../proto/runtime/errors.ts';
import { readRebuildableJsonFile } from '../proto/runtime/json-file.ts';
import { delay, type Log } from '../proto/runtime/runtime.ts';
import { withPlainCommands } from '../proto/syntax/recommended-commands.ts';
import { openAuditOutput } from './daemon/audit/audit-output.ts';
import { localClientNames } from './daemon/audit/local-client.ts';
import { holdProgram, pauseProgram, relayProgram } from './daemon/background-programs.ts';
import { Daemon } from './daemon/daemon.ts';
import {
  daemonPortsOf,
  type Flags,
  hostsOf,
  parseGenericResources,
  readFlags,
  readTlsFiles,
} from './daemon/daemon-flags.ts';
import { lockDataDirectory } from './daemon/directory/data-directory-lock.ts';
import { runDirectoryOf } from './daemon/directory/run-directory.ts';
import { withPort } from './daemon/host-addresses.ts';
import { serveMonitoring } from './daemon/http/monitoring-server.ts';
import { realLog } from './daemon/log.ts';
import { formatFailure } from './daemon/log-lines.ts';
import { openRouteLogOutput } from './daemon/log-targets/route-log-output.ts';
import { probeHostNetwork } from './daemon/network-capabilities.ts';
import { setProcessName } from './daemon/service/process-name.ts';
import {
  findRebootableHost,
  findShutdownReason,
  takeReadyNotifier,
  writesToJournal,
} from './daemon/service/systemd.ts';
import { startWatchdog } from './daemon/service/watchdog.ts';
import { proxyVariableAdvice, proxyVariableOf } from './proxy-settings.ts';
import { realClock, realRandom } from './runtime.ts';
import { UsageError } from './usage-error.ts';

/** How long a stopping daemon waits for requests in progress. It can't wait for all of them, because an image build takes minutes. */
const finishTimeoutMs = 2_000;

async function engineOf(address: string, dataDir: string, log: Log): Promise<Engine> {
  if (address === 'simulated') return simulatedEngine(join(dataDir, 'simulated-engine.json'), log);
  const hold = { program: [...holdProgram, '--engine', address], directory: runDirectoryOf(dataDir) };
  const pulls = new PullRecord(join(dataDir, 'pulled-images.json'), log);
  return new DockerEngine({ address, clock: realClock, random: realRandom, log, pauseProgram, hold, pulls });
}

/**
 * The simulated engine stores its containers in a file, so they survive a restart as with a real engine. All daemons of a machine
 * share the engine's id.
 */
async function simulatedEngine(path: string, log: Log): Promise<Engine> {
  const saved = await readRebuildableJsonFile<object>(path, log, 'the simulated containers are lost');
  return new SimulatedEngine({
    clock: realClock,
    random: realRandom,
    engineId: `simulated-${hostname()}`,
    hostname: hostname(),
    startMs: [150, 400],
    stopMs: [50, 200],
    from: saved && JSON.stringify(saved),
    remember: (memory) => writeFileSync(path, memory, { mode: 0o600 }),
  });
}

/** Creates one of the daemon's directories. On failure, the error names the flag that selects a different directory. */
function makeDirectory(path: string, what: string, mode?: number): void {
  try {
    mkdirSync(path, { recursive: true, ...(mode === undefined ? {} : { mode }) });
    accessSync(path, constants.R_OK | constants.W_OK | constants.X_OK);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    const reason =
      code === 'EACCES' || code === 'EPERM'
        ? `permission denied; run shoald as root, or choose another path with ${what}`
        : messageOf(error);
    throw new ShoalError('permission-denied', `${what}: the directory ${path} can't be used: ${reason}`, {
      cause: error,
    });
  }
}

function apiOptionsOf(flags: Flags, log: Log): ApiOptions {
  const { ca, cert = '' } = readTlsFiles(flags).tls ?? {};
  return {
    audit: {
      node: flags.name ?? hostname(),
      output: flags.auditLog ? openAuditOutput(flags.auditLog, realClock, log) : undefined,
    },
    tcp: {
      address: hostsOf(flags)
        .find((host) => host.startsWith('tcp://'))
        ?.slice('tcp://'.length),
      // Extract only the certificates, because the file may also contain the private key.
      rootsPem: cert && readCertificates(ca && leadsToRoots(cert, ca) ? ca : cert).join(''),
    },
  };
}

async function run(flags: Flags): Promise<void> {
  setProcessName('shoald');
  const notifyReady = takeReadyNotifier();
  const log = realLog(flags.logLevel, flags.logFormat);
  endOnFault(log);
  const proxyVariable = proxyVariableOf(process.env);
  if (proxyVariable) log.info({}, `${proxyVariable} ${proxyVariableAdvice}`);
  const tls = readTlsFiles(flags);
  const apiOptions = apiOptionsOf(flags, log);
  const dataDir = resolve(flags.dataDir);
  const fatal = (error: unknown): void => {
    log.error({}, messageOf(error));
    process.exit(1);
  };
  makeDirectory(dataDir, '--data-dir', 0o700);
  await lockDataDirectory(dataDir);
  const runDir = runDirectoryOf(dataDir);
  const enginePath = /^unix:\/\/(.+)$/.exec(flags.engine)?.[1];
  const inherited = inheritedSockets(process.env, process.pid);
  const hosts = withInherited(hostsOf(flags), [...inherited.keys()]);
  if (enginePath !== undefined) {
    // The relay for the tasks' Docker socket needs this directory.
    mkdirSync(runDir, { recursive: true, mode: 0o700 });
    hosts.push(`unix://${relaySockets(runDir).shoald}`);
    // Only one daemon of a host has the default socket.
    if (hosts.includes(defaultHost)) hosts.push(`unix://${hostRelaySocket}`);
  }
  for (const host of hosts) {
    const path = host.slice('unix://'.length);
    if (!host.startsWith('unix://') || inherited.has(path)) continue;
    makeDirectory(dirname(path), '--host');
    // Check the sockets before the agent starts, so that a mistake in a flag doesn't cause tasks to move.
    await removeStaleSocket(path);
  }
  const writeRequests = flags.routeLog
    ? openRouteLogOutput(flags.routeLog, flags.name ?? hostname(), { clock: realClock, log })
    : undefined;
  const hostNetwork = await probeHostNetwork(flags, log, writeRequests);
  const daemon = new Daemon({
    dataDir,
    runDir,
    listenAddress: withPort(flags.listenAddr, '--listen-addr'),
    advertiseAddress: flags.advertiseAddr,
    gossipAddress: flags.gossipAddr && withPort(flags.gossipAddr, '--gossip-addr', gossipPort),
    hostname: flags.name ?? hostname,
    genericResources: parseGenericResources(flags),
    daemonPorts: daemonPortsOf(flags),
    engine: await engineOf(flags.engine, dataDir, log),
    hostNetwork,
    rebootableHost: enginePath === undefined ? undefined : await findRebootableHost(),
    mirrors:
      enginePath === undefined || process.getuid?.() !== 0
        ? undefined
        : { devices: new Drbd(dataDir, realClock), mounts: new EngineMounts(realClock) },
    ...(enginePath !== undefined && { dockerSocket: { program: relayProgram, enginePath } }),
    clock: realClock,
    random: realRandom,
    log,
    onFatal: fatal,
  });
  await daemon.start();
  const localClientName = localClientNames(realClock);
  const relayedClients = new Map([
    [relaySockets(runDir).shoald, 'task with the Docker socket'],
    [hostRelaySocket, 'client of the host’s Docker socket'],
  ]);
  const identify = async (connection: Socket, path: string) =>
    relayedClients.get(path) ?? localClientName(connection);
  const api = await serveApi(createApi(daemon, apiOptions), hosts, flags, {
    log,
    inherited,
    identify,
    ...tls,
  }).catch(async (error) => {
    await daemon.stop();
    throw error;
  });
  const metrics = serveMonitoring(flags.metricsAddr, daemon, log);
  endOnSignal(daemon, api, metrics, log);
  startWatchdog({ clock: realClock, log, runDir, mayBeRestarted: () => daemon.mayBeRestarted });
  await notifyReady();
}

/** Listens on `hosts`, and on the dashboard's address if there is one. */
async function serveApi(
  api: Api,
  hosts: readonly string[],
  { dashboardAddr }: Flags,
  options: ListenOptions,
): Promise<ApiListener> {
  if (!dashboardAddr) return listen(api, hosts, options);
  const { withDashboard, dashboardPort } = await import('./daemon/http/dashboard.ts');
  const address = `tcp://${withPort(dashboardAddr, '--dashboard-addr', dashboardPort)}`;
  const both = [await listen(withDashboard(api), [address], options), await listen(api, hosts, options)];
  return {
    addresses: both.flatMap(({ addresses }) => addresses),
    finish: async () => void (await Promise.all(both.map((one) => one.finish()))),
    close: async () => void (await Promise.all(both.map((one) => one.close()))),
  };
}

/** An unexpected error ends the daemon. The service manager starts it again; containers keep running. */
function endOnFault(log: Log): void {
  const end = (error: unknown): void => {
    const stack = error instanceof Error ? error.stack : undefined;
    log.error(
      { ...(stack ? { stack } : {}) },
      `shoald is exiting because of an unexpected error: ${messageOf(error)}`,
    );
    process.exit(1);
  };
  process.on('uncaughtException', end);
  process.on('unhandledRejection', end);
}

function endOnSignal(daemon: Daemon, api: ApiListener, metrics: Server | undefined, log: Log): void {
  let ending = false;
  const end = async (signal: string): Promise<void> => {
    if (ending) process.exit(1);
    ending = true;
    log.info({ signal }, 'shutting down; containers keep running');
    metrics?.close();
    await Promise.race([api.finish(), delay(realClock, finishTimeoutMs)]);
    await daemon.stop(await findShutdownReason());
    await api.close();
    process.exit(0);
  };
  for (const signal of ['SIGTERM', 'SIGINT']) {
    process.on(signal, () => {
      end(signal).catch((error) => {
        log.error({}, messageOf(error));
        process.exit(1);
      });
    });
  }
}

/** Implements --check-config: checks the remaining settings and prints a confirmation, without starting the daemon. */
function checkOnly(flags: Flags): void {
  readTlsFiles(flags);
  process.stdout.write('the settings are valid\n');
}

try {
  const flags = readFlags(process.argv.slice(2));
  if (flags.checkConfig) checkOnly(flags);
  else await run(flags);
} catch (error) {
  if (error instanceof CommanderError) process.exit(error.exitCode === 0 ? 0 : 2);
  process.stderr.write(formatFailure(withPlainCommands(messageOf(error)), writesToJournal()));
  process.exit(error instanceof UsageError ? 2 : 1);
}
