/**
 * The daemon's flags, parsed and checked before anything on the machine changes. Errors are UsageErrors that name
 * the flag.
 */
import { existsSync, readFileSync } from 'node:fs';
import { Command, CommanderError, Option } from 'commander';
import type { TlsMaterial } from '../../manager/api/access/api-tls.ts';
import { defaultHost } from '../../proto/engine/socket-paths.ts';
import type { GenericResource } from '../../proto/objects/objects.ts';
import { usualHostPorts } from '../../proto/options/ports.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { collect } from '../client/command-context.ts';
import { parseGenericResource } from '../flags/value-parsers.ts';
import { proxyAdvice, proxyFlags, proxyKeys } from '../proxy-settings.ts';
import { UsageError } from '../usage-error.ts';
import { type LogLevel, logLevels } from './log.ts';
import { type LogFormat, logFormats } from './log-lines.ts';
import { parseLogTarget } from './log-targets/log-target.ts';

const defaultSettingsPath = '/etc/shoal/shoald.json';
/** Flags that make no sense in the settings file. */
const onlyFlags = new Set(['--help', '--version', '--config-file', '--check-config']);

/** The flags of shoald's command line. */
export interface Flags {
  dataDir: string;
  host?: string[];
  listenAddr: string;
  advertiseAddr?: string;
  engine: string;
  metricsAddr: string;
  dashboardAddr?: string;
  gossipAddr?: string;
  dataPlane: 'auto' | 'proxy' | 'off';
  dataPathKeyRotation: string;
  logLevel: LogLevel;
  logFormat: LogFormat;
  name?: string;
  nodeGenericResource?: string[];
  tlscacert?: string;
  tlscert?: string;
  tlskey?: string;
  auditLog?: string;
  routeLog?: string;
  configFile: string;
  checkConfig?: boolean;
}

/** Defines the daemon's command line, which readFlags parses. */
export function makeProgram(): Command {
  return new Command('shoald')
    .description('the Shoal daemon, which runs on every worker and manager node')
    .version(packageVersion(), '-v, --version')
    .option('--data-dir <path>', "directory for this node's persistent state", '/var/lib/shoal')
    .option(
      '--host <address>',
      `API socket to listen on: unix:///PATH or tcp://HOST:PORT (default ${defaultHost})`,
      collect,
    )
    .option('--listen-addr <address>', 'address on which a manager listens for other nodes', '0.0.0.0:2377')
    .option('--advertise-addr <address>', 'address advertised to other nodes (HOST[:PORT])')
    .option(
      '--engine <address>',
      'unix:///PATH of the container engine, or "simulated"',
      'unix:///var/run/docker.sock',
    )
    .option(
      '--dashboard-addr <address>',
      'serve the dashboard on this address over TLS, for users with client certificates (HOST[:PORT], port 9443 by default)',
    )
    .option('--metrics-addr <address>', 'address to serve /metrics on; empty to disable', '127.0.0.1:9323')
    .option(
      '--gossip-addr <address>',
      'address on which a manager relays gossip between Docker Engine workers, which always use port 7946; empty to disable (default: port 7946 of the advertised host)',
    )
    .addOption(
      new Option(
        '--data-plane <mode>',
        "multi-host networking: auto (overlay networks if the host supports them, otherwise proxy), proxy (a network's tasks stay on one engine, and a TCP proxy serves published ports) or off",
      )
        .choices(['auto', 'proxy', 'off'])
        .default('auto'),
    )
    .option('--data-path-key-rotation <duration>', 'key rotation interval for encrypted networks', '12h')
    .addOption(new Option('--log-level <level>', 'logging level').choices(logLevels).default('info'))
    .addOption(
      new Option(
        '--log-format <format>',
        "log format; auto uses text in systemd's journal and json elsewhere",
      )
        .choices(logFormats)
        .default('auto'),
    )
    .option('--name <name>', 'node name (default: the hostname)')
    .option(
      '--node-generic-resource <resource>',
      'advertise a user-defined resource in addition to the engine’s: KIND=AMOUNT, or KIND=ID for each unit',
      collect,
    )
    .option(
      '--tlscacert <path>',
      'give full access over tcp:// to clients with a certificate from this CA; "shoal user" certificates also work',
    )
    .option('--tlscert <path>', "path to the TLS certificate file (default: issued by the cluster's CA)")
    .option('--tlskey <path>', 'path to the TLS key file')
    .option(
      '--audit-log <target>',
      'also write the audit log of this daemon to /PATH, syslog, syslog+udp://HOST:PORT or syslog+tcp://HOST:PORT',
    )
    .option(
      '--route-log <target>',
      "also write the requests of this node's routes to a target, as for --audit-log",
    )
    .option('--config-file <path>', 'JSON configuration file with flag names as keys', defaultSettingsPath)
    .option('--check-config', 'validate the configuration and exit')
    .allowExcessArguments(false)
    .showHelpAfterError('Run "shoald --help" for more information.')
    .exitOverride();
}

/**
 * Parses a command line, and fills in missing flags from the settings file. Throws UsageError, or commander's own error for help
 * and unknown flags.
 */
export function readFlags(words: readonly string[], program: Command = makeProgram()): Flags {
  const proxyFlag = proxyFlags.find((flag) => words.some((word) => word.split('=')[0] === `--${flag}`));
  if (proxyFlag) throw new UsageError(`--${proxyFlag} ${proxyAdvice}`);
  program.parse(words, { from: 'user' });
  const { configFile } = program.opts<Flags>();
  const isDefault = program.getOptionValueSource('configFile') === 'default';
  if (!isDefault || existsSync(configFile)) addSettings(program, configFile);
  const flags = program.opts<Flags>();
  checkFlags(flags);
  return flags;
}

/** Applies the settings file at `path` to the flags that were not given on the command line. */
function addSettings(program: Command, path: string): void {
  const text = readFileOf('--config-file', path);
  const inFile = makeProgram().configureOutput({ writeErr: () => {} });
  try {
    inFile.parse(settingWords(text, path, program), { from: 'user' });
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    throw new UsageError(`${path}: ${error.message.replace(/^error: /, '')}`);
  }
  for (const [name, value] of Object.entries(inFile.opts())) {
    const isInFile = inFile.getOptionValueSource(name) === 'cli';
    if (isInFile && program.getOptionValueSource(name) !== 'cli') {
      program.setOptionValueWithSource(name, value, 'config');
    }
  }
}

function readFileOf(flag: string, path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    throw new UsageError(`${flag} ${path} can't be read: ${messageOf(error)}`);
  }
}

/** Returns the addresses on which the API listens. */
export function hostsOf(flags: Flags): readonly string[] {
  return flags.host ?? [defaultHost];
}

/** Returns the ports for daemonPortsLabel. The cluster port is omitted, because it is part of a manager's address. */
export function daemonPortsOf(flags: Flags): number[] {
  const addresses = [
    ...hostsOf(flags).filter((host) => host.startsWith('tcp://')),
    flags.dashboardAddr,
    flags.metricsAddr,
    flags.gossipAddr,
  ];
  return addresses
    .map((address = '') => Number(/:(\d+)$/.exec(address)?.[1] ?? 0))
    .filter((port) => port > 0 && !usualHostPorts.includes(port));
}

/** Parses the node's generic resources. Throws UsageError for a malformed value, or a kind that has both an amount and ids. */
export function parseGenericResources(flags: Flags): GenericResource[] {
  const found = new Map<string, GenericResource>();
  const counted = new Map<string, boolean>();
  for (const text of (flags.nodeGenericResource ?? []).flatMap((one) => one.split(','))) {
    const resource = parseGenericResource(text, '--node-generic-resource');
    const { NamedResourceSpec: named, DiscreteResourceSpec: discrete } = resource;
    const kind = named?.Kind ?? discrete!.Kind;
    const key = named ? `${kind}=${named.Value}` : kind;
    if (found.has(key) || (counted.get(kind) ?? named === undefined) !== (named === undefined)) {
      throw new UsageError(
        `--node-generic-resource "${text}": give ${kind} one amount, or a different ID for each unit`,
      );
    }
    counted.set(kind, named === undefined);
    found.set(key, resource);
  }
  return [...found.values()];
}

/** Reads the TLS files for a tcp:// host, or returns {} if none were given. Throws UsageError when a file is missing. */
export function readTlsFiles(flags: Flags): { tls: TlsMaterial } | Record<string, never> {
  const { tlscacert, tlscert, tlskey } = flags;
  if (!tlscacert && !tlscert && !tlskey) return {};
  if (!tlscert || !tlskey)
    throw new UsageError('--tlscert and --tlskey must be used together, and --tlscacert needs both');
  return {
    tls: {
      ...(tlscacert && { ca: readFileOf('--tlscacert', tlscacert) }),
      cert: readFileOf('--tlscert', tlscert),
      key: readFileOf('--tlskey', tlskey),
    },
  };
}

/** Checks the flags before anything on the machine changes. Throws UsageError with the flag's name. */
function checkFlags(flags: Flags): void {
  for (const host of hostsOf(flags)) {
    if (!/^(unix:\/\/\/.|tcp:\/\/.)/.test(host))
      throw new UsageError(`--host "${host}": write unix:///PATH or tcp://HOST:PORT`);
  }
  if (flags.engine !== 'simulated' && !/^unix:\/\/\/./.test(flags.engine))
    throw new UsageError(`--engine "${flags.engine}": write unix:///PATH or simulated`);
  checkAddress(flags.listenAddr, '--listen-addr');
  if (flags.advertiseAddr !== undefined) checkAddress(flags.advertiseAddr, '--advertise-addr');
  if (flags.metricsAddr !== '') checkAddress(flags.metricsAddr, '--metrics-addr', 0);
  if (flags.dashboardAddr) checkAddress(flags.dashboardAddr, '--dashboard-addr');
  if (flags.gossipAddr) checkAddress(flags.gossipAddr, '--gossip-addr', 0);
  if (flags.name !== undefined && !/^[a-zA-Z0-9]([a-zA-Z0-9_.-]{0,62})$/.test(flags.name))
    throw new UsageError(
      `--name "${flags.name}": use up to 63 letters, digits, dots, dashes and underscores, starting with a letter or digit`,
    );
  parseGenericResources(flags);
  if (flags.auditLog) parseLogTarget(flags.auditLog, '--audit-log');
  if (flags.routeLog) parseLogTarget(flags.routeLog, '--route-log');
  if (flags.dataDir === '') throw new UsageError('--data-dir is empty');
}

function checkAddress(text: string, flag: string, least = 1): void {
  const match = /^(\[[0-9a-fA-F:.]+\]|[^:\s]*)(?::(\d{1,5}))?$/.exec(text);
  const port = match?.[2] === undefined ? undefined : Number(match[2]);
  const isPort = port === undefined || (port >= least && port <= 65_535);
  if (match && isPort && match[1] !== '') return;
  throw new UsageError(`${flag} "${text}" is not an address: write HOST or HOST:PORT`);
}

/**
 * Converts the settings file, which has the flags as JSON (`{"log-level": "warn"}`), to words of a command line.
 * Throws UsageError with the file's path and the key.
 */
function settingWords(text: string, path: string, program: Command): string[] {
  const settings = parse(text, path);
  const known = program.options.flatMap(({ long }) =>
    long && !onlyFlags.has(long) ? [long.slice('--'.length)] : [],
  );
  return Object.entries(settings).flatMap(([key, value]) => {
    if (proxyKeys.includes(key)) throw new UsageError(`${path}: "${key}" ${proxyAdvice}`);
    if (!known.includes(key)) {
      throw new UsageError(
        `${path}: "${key}" is not a setting of shoald; the settings are ${known.join(', ')}`,
      );
    }
    const values = Array.isArray(value) ? value : [value];
    return values.map((one) => {
      if (typeof one === 'string' || typeof one === 'number') return `--${key}=${one}`;
      throw new UsageError(`${path}: "${key}" must be a string or a list of strings, as for --${key}`);
    });
  });
}

function parse(text: string, path: string): Record<string, unknown> {
  let settings: unknown;
  try {
    settings = JSON.parse(text);
  } catch (error) {
    throw new UsageError(`${path} is not valid JSON: ${messageOf(error)}`);
  }
  if (typeof settings === 'object' && settings !== null && !Array.isArray(settings)) {
    return settings as Record<string, unknown>;
  }
  throw new UsageError(`${path} must contain one object, such as {"log-level": "warn"}`);
}
