/** Parses the values of flags: durations, sizes, ports, key=value lists and others. Pure; errors are UsageErrors with the value. */
import { mostPorts } from '../../proto/networks/published-ports.ts';
import type { FileTarget, GenericResource, NetworkAttachmentConfig } from '../../proto/objects/objects.ts';
import { isShoalError } from '../../proto/runtime/errors.ts';
import { splitWords } from '../../proto/syntax/command-line.ts';
import { parseDuration as readDuration } from '../../proto/syntax/duration.ts';
import { splitKeyValue, splitLabel } from '../../proto/syntax/key-value.ts';
import { type AddressedPort, parseHostIp, parsePorts } from '../../proto/syntax/port-syntax.ts';
import { parseBytes as readBytes, parseCpus as readCpus } from '../../proto/syntax/quantity.ts';
import { UsageError } from '../usage-error.ts';

function refuse(message: string): UsageError {
  return new UsageError(message);
}

/** Calls `read` with `text`. An 'invalid-argument' error becomes a UsageError that begins with the flag's name, `what`. */
function readFlag<T>(text: string, what: string, read: (text: string) => T): T {
  try {
    return read(text);
  } catch (error) {
    if (!isShoalError(error, 'invalid-argument')) throw error;
    throw new UsageError(`${what}: ${error.message}`);
  }
}

/** Parses a duration such as `1m30s` or `500ms` to nanoseconds. */
export function parseDuration(text: string, what: string): number {
  return readFlag(text.replace(/^\+(?=[\d.])/, ''), what, readDuration);
}

/** Parses a size such as `512M`, `1.5g`, `1e9` or `1_048_576` to bytes. Unlike Docker, it also accepts `512Mi`. */
export function parseBytes(text: string, what: string): number {
  const plain = text
    .replace(/(?<=\d)_(?=\d)/g, '')
    .replace(/^[\d.]+e\+?\d{1,2}/i, (number) => String(Number(number)))
    .replace(/(?<=[kmgt])i$/i, 'ib');
  return readFlag(plain, what, readBytes);
}

/** Parses a CPU count such as `0.5` or `1/2` to units of 10⁻⁹ cores. */
export function parseCpus(text: string, what: string): number {
  const plain = text.replace(/^0x[\da-f]+$/i, (number) => String(Number(number)));
  return readFlag(plain, what, readCpus);
}

/** Splits a command line into words, handling quotes and backslashes like a POSIX shell. */
export function parseWords(text: string, what: string): string[] {
  return readFlag(text, what, splitWords);
}

/** Parses a non-negative integer: `10`, `1_000`, `0x10` or `0b11`. `010` is ten here, although Docker reads it as octal. */
export function parseCount(text: string, what: string): number {
  const isNumber = /^(?:\d+(?:_\d+)*|0x[\da-f]+|0b[01]+|0o[0-7]+)$/i.test(text);
  if (!isNumber) throw refuse(`${what}: "${text}" is not a whole number`);
  return Number(text.replaceAll('_', ''));
}

export function parseRatio(text: string, what: string): number {
  const ratio = Number(text);
  if (text.trim() === '' || !(ratio >= 0 && ratio <= 1))
    throw refuse(`${what}: "${text}" is not a ratio between 0 and 1`);
  return ratio;
}

export function parseChoice<T extends string>(text: string, what: string, choices: readonly T[]): T {
  const choice = choices.find((candidate) => candidate === text);
  if (choice === undefined) throw refuse(`${what}: "${text}" is not one of ${choices.join(', ')}`);
  return choice;
}

/** Converts `key=value` pairs to an object. A pair without = gets an empty value. */
export function parseLabels(pairs: readonly string[]): Record<string, string> {
  return Object.fromEntries(pairs.map(splitLabel));
}

/** Like parseLabels, but throws UsageError for a pair without a name, which an empty shell variable can produce. */
export function parseNamed(pairs: readonly string[], what: string): Record<string, string> {
  const unnamed = pairs.find((pair) => /^\s*(?:=|$)/.test(pair));
  if (unnamed !== undefined) throw refuse(`${what} "${unnamed}": the name is missing; write NAME=VALUE`);
  return parseLabels(pairs);
}

export function definedOnly(values: Readonly<Record<string, string | undefined>>): Record<string, string> {
  return Object.fromEntries(
    Object.entries(values).filter((pair): pair is [string, string] => pair[1] !== undefined),
  );
}

type Field = readonly [key: string, value: string];

const fieldForm = /(?:"(?:[^"]|"")*"|[^",])+/g;

/** Splits `a=1,b=2,flag` into its fields, in order. As in CSV, a quoted field may contain commas. */
export function parseFields(text: string): Field[] {
  if (text.replace(fieldForm, '').includes('"')) throw refuse(`"${text}": a quote is not closed`);
  const fields = text.match(fieldForm) ?? [];
  return fields.map((quoted) => {
    const field = quoted.replace(/"((?:[^"]|"")*)"/g, (_whole, inner: string) => inner.replaceAll('""', '"'));
    const [key, value] = splitKeyValue(field, 'true');
    return [key.trim().toLowerCase(), value];
  });
}

/** A boolean in one of the forms that Go accepts. */
export function parseBoolean(text: string, what: string): boolean {
  if (['1', 't', 'true'].includes(text.toLowerCase())) return true;
  if (['0', 'f', 'false'].includes(text.toLowerCase())) return false;
  throw refuse(`${what}: "${text}" is not true or false`);
}

/** Parses an integer in any of the notations that parseCount accepts. */
export function parseInteger(text: string, what: string): number {
  const [, sign, digits = ''] = /^([+-]?)(.*)$/s.exec(text)!;
  const count = parseCount(digits, what);
  return sign === '-' && count !== 0 ? -count : count;
}

function unknownField(what: string, text: string, field: string): UsageError {
  return refuse(`${what} "${text}": unknown field "${field}"`);
}

function parsePort(text: string, what: string): number {
  const port = Number(text);
  if (!Number.isInteger(port) || port < 1 || port > 65535)
    throw refuse(`${what}: "${text}" is not a port: write a number from 1 to 65535`);
  return port;
}

/** Parses `[127.0.0.1:]8080:80[/udp]`, `80`, either form with ranges, or `mode=host,target=80,published=8080,protocol=tcp,host_ip=::1`. */
export function parsePublish(text: string): AddressedPort[] {
  if (text.includes('=')) return [parseLongPublish(text, `--publish ${text}`)];
  return readFlag(text.replace(/(?<=\d)\/$/, ''), '--publish', (short) => parsePorts(short, mostPorts));
}

function parseLongPublish(text: string, what: string): AddressedPort {
  const port: AddressedPort = { Protocol: 'tcp', TargetPort: 0, PublishMode: 'ingress' };
  for (const [field, given] of parseFields(text)) {
    const value = given.toLowerCase();
    if (field === 'target') port.TargetPort = parsePort(value, what);
    // `published=0` means any free port, the same as omitting the field.
    else if (field === 'published' && Number(value) === 0 && value !== '') delete port.PublishedPort;
    else if (field === 'published') port.PublishedPort = parsePort(value, what);
    else if (field === 'protocol') port.Protocol = parseChoice(value, what, ['tcp', 'udp', 'sctp'] as const);
    else if (field === 'mode') port.PublishMode = parseChoice(value, what, ['ingress', 'host'] as const);
    else if (field === 'host_ip') port.HostIP = readFlag(value, '--publish', parseHostIp);
    else throw unknownField('--publish', text, field);
  }
  if (port.TargetPort === 0) throw refuse(`${what}: target is missing`);
  return port;
}

/** Network fields that apply only to containers. For services, docker accepts and ignores them. */
export const ignoredNetworkFields = ['ip', 'ip6', 'mac-address', 'link-local-ip', 'gw-priority'];

/** Parses `name` or `name=NAME,alias=ALIAS`. The result's Target is a name or an id, which the daemon resolves. */
export function parseNetwork(text: string): NetworkAttachmentConfig {
  if (!text.includes('=')) return { Target: text };
  const network: NetworkAttachmentConfig = { Target: '' };
  for (const [key, value] of parseFields(text)) {
    if (key === 'name') network.Target = value;
    else if (key === 'alias') network.Aliases = [...(network.Aliases ?? []), value];
    else if (key === 'driver-opt') network.DriverOpts = { ...network.DriverOpts, ...parseLabels([value]) };
    else if (!ignoredNetworkFields.includes(key)) throw unknownField('--network', text, key);
  }
  if (network.Target === '') throw refuse(`--network ${text}: name is missing`);
  return network;
}

/** Parses a reference to a secret or config: `name`, or `source=NAME,target=FILE,uid=0,gid=0,mode=0444`. */
export function parseFileReference(text: string, what: string): { source: string; File: FileTarget } {
  if (!text.includes('=') && !text.includes(',')) return { source: text, File: fileTarget(text) };
  let source = '';
  const File = fileTarget('');
  for (const [field, value] of parseFields(text)) {
    if (field === 'source' || field === 'src') source = value;
    else if (field === 'target') File.Name = value;
    else if (field === 'uid') File.UID = value;
    else if (field === 'gid') File.GID = value;
    else if (field === 'mode') {
      // Docker reads a mode without a leading 0 as a decimal number, which users never intend.
      if (!/^0?o?[0-7]{3,4}$/.test(value))
        throw refuse(`${what} ${text}: mode "${value}" is not octal, e.g. 0440`);
      File.Mode = Number.parseInt(value.replace('o', ''), 8);
    } else throw unknownField(what, text, field);
  }
  if (source === '') throw refuse(`${what} ${text}: source is missing`);
  if (File.Name === '') File.Name = source;
  return { source, File };
}

function fileTarget(Name: string): FileTarget {
  return { Name, UID: '0', GID: '0', Mode: 0o444 };
}

/** The names of Linux's per-process resource limits. */
const ulimits =
  'core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack'.split(
    ' ',
  );

/** Parses `nofile=1024:2048` (soft, then hard) or `nofile=1024`. -1 means unlimited. */
export function parseUlimit(text: string): { Name: string; Soft: number; Hard: number } {
  const match = /^([a-z]+)=([+-]?\d+)(?::([+-]?\d+))?$/.exec(text);
  if (!match) throw refuse(`--ulimit "${text}": write NAME=SOFT[:HARD], e.g. nofile=1024:2048`);
  const Name = match[1]!;
  if (!ulimits.includes(Name))
    throw refuse(`--ulimit "${text}": there is no limit "${Name}"; valid limits are ${ulimits.join(', ')}`);
  const Soft = Number(match[2]);
  const Hard = Number(match[3] ?? match[2]);
  if (Hard !== -1 && (Soft > Hard || Soft === -1)) {
    throw refuse(`--ulimit "${text}": the soft limit must not exceed the hard limit`);
  }
  return { Name, Soft, Hard };
}

/** Parses a generic resource: `gpu=2` is an amount, and `gpu=UUID1` is a named resource. */
export function parseGenericResource(text: string, flag = '--generic-resource'): GenericResource {
  const match = /^([^=]+)=(.+)$/.exec(text);
  if (!match) throw refuse(`${flag} "${text}": write NAME=AMOUNT or NAME=ID`);
  const [Kind, value] = [match[1]!, match[2]!];
  if (/^\d+$/.test(value) && !Number.isSafeInteger(Number(value)))
    throw refuse(`${flag} "${text}": the amount is too large`);
  return /^\d+$/.test(value)
    ? { DiscreteResourceSpec: { Kind, Value: Number(value) } }
    : { NamedResourceSpec: { Kind, Value: value } };
}

/** Parses a time, or a duration before now, to the API's format of seconds since the epoch. */
export function parseTime(text: string, what: string, nowMs: number): string {
  if (/^\d+$/.test(text)) return text;
  const isTime = /^\d{4}-\d{2}-\d{2}/.test(text);
  const ms = isTime ? Date.parse(text) : nowMs - parseDuration(text, what) / 1e6;
  if (Number.isNaN(ms)) throw new UsageError(`${what} "${text}" is not a time, e.g. 2026-01-02T15:04:05Z`);
  return (ms / 1000).toFixed(3);
}

export function parseAvailability(text: string) {
  return parseChoice(text, '--availability', ['active', 'pause', 'drain'] as const);
}
