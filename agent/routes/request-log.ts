/**
 * The log of requests in HAProxy. Pure. In: lines of HAProxy's ring. Out: the settings that write the lines, and the requests with their errors in
 * plain words. HAProxy overwrites the ring by itself, so a successful request costs shoald nothing.
 */

import type { RouteRequest } from '../../proto/api/routes.ts';
import { authTimeoutSeconds } from '../../proto/routes/auth.ts';
import { healthPath } from '../../proto/routes/settings.ts';
import { routeLookUp } from './route-look-up.ts';

export const showRing = 'show events requests';
export const followRing = (name: 'requests' | 'errors') => `show events ${name} -w`;

/** A ring holds about 3,000 usual lines. */
const ringBytes = 524_288;

/** The longest line fits into `maxlen`, even if each of its characters is escaped. */
export const ringSections = ['requests', 'errors'].map(
  (name) => `ring ${name}
  format raw
  maxlen 4096
  size ${ringBytes}
`,
);

/** `json` escapes tabs, so a client can't add fields. */
const clientText = (sample: string, bytes: number) => `%[${sample},bytes(0,${bytes}),json]`;

/** The ring never gets a request's URI or headers, because they may contain credentials. So may a path's parameters, such as `;jsessionid=`. */
function formatOf(cause: string): string {
  return [
    ...['%[date(0,us)]', '%rt', '%ST', '%Ta', '%Tc', '%ts', '%b', '%s', `%[${cause}]`],
    ...['%[var(txn.service)]', '%ci', '%[var(txn.client)]'],
    clientText('var(txn.method)', 20),
    clientText('var(txn.logged_host)', 255),
    clientText("var(txn.path),field(1,'?#;')", 256),
    clientText('var(txn.user)', 64),
  ].join('\\t');
}

/**
 * Returns the lines that come before the frontend's other rules. The first pass logs only if the second sends it no response. That is how HAProxy 3
 * reports a task that closes a reused connection, so the first pass must be able to describe the request too. HAProxy 3.4 often
 * loses a method that `set-var` has stored.
 */
export function logSettings(folder: string): string {
  const hasFailed = 'is_relayed { status 502 }';
  return `  log ring@requests len 4096 format raw local0
  log ring@errors len 4096 format raw local0 err
  option log-separate-errors
  log-format "${formatOf('var(txn.reason)')}"
  error-log-format "${formatOf('fc_err_str')}"
  option dontlognull
  http-request set-log-level silent if { path ${healthPath} }
  http-request set-var-fmt(txn.method) %[method]
  http-request set-var(txn.logged_host) req.fhdr(host),field(1,:),lower,rtrim(.) unless { req.fhdr(host) -m sub @ / }
  http-request set-var(txn.path) path
  http-request set-var(txn.client) req.hdr_ip(x-forwarded-for,-1) if { req.fhdr(x-forwarded-for) -m found } { src,map_ip(${folder}/trusted.map) -m found }
${routeLookUp(folder, 'http-after-response', 'txn.logged_host', hasFailed)}
  http-after-response set-var(txn.service) var(txn.backend),map(${folder}/services.map) if ${hasFailed}`;
}

/** The line names its service, which decides who may read it. The backend would not do, because a route may pass to another service. */
export function serviceRule(folder: string): string {
  return `  http-request set-var(txn.service) var(txn.backend),map(${folder}/services.map)`;
}

export interface LoggedRequest extends Omit<RouteRequest, 'Node' | 'Time' | 'Task'> {
  readonly id: string;
  readonly endMicros: number;
  /** Whether the status is 5xx, or the request broke off. HAProxy writes all such lines to the ring of errors too. */
  readonly isError: boolean;
  /** ADDRESS:PORT, or '' when HAProxy chose no task. */
  readonly server: string;
}

/** Returns the complete lines of `ring` that follow the line `last`. */
export function linesAfter(ring: string, last = ''): string[] {
  const lines: string[] = ring.match(/^\d+\t.*(?=\n)/gm) ?? [];
  const at = lines.lastIndexOf(last);
  if (at >= 0) return lines.slice(at + 1);
  // Either the ring has overwritten the line, or a reload has cut the response short.
  return lines.filter((line) => Number.parseInt(line, 10) > (Number.parseInt(last, 10) || 0));
}

/** Whether `ring` may have overwritten lines that followed the line `last`. HAProxy needs a few bytes of its own for each line. */
export function hasOverwritten(ring: string, last: string | undefined): boolean {
  return ring.length > 0.95 * ringBytes && (last === undefined || !ring.includes(last));
}

/** Returns how many lines HAProxy says it has dropped because the reader was too slow. */
export function droppedLines(lines: readonly string[]): number {
  return lines.reduce((sum, line) => sum + Number(/^(\d+) events? dropped/.exec(line)?.[1] ?? 0), 0);
}

/** Returns nothing for a line of the first pass when the second pass has logged the request too. */
export function parseLine(line: string): LoggedRequest[] {
  const fields = line.split('\t');
  const [time, number, status, ms, connectMs, state = '', backend = '', name = '', cause = ''] = fields;
  if (backend === 'successor' && connectMs !== '-1' && state !== 'SH') return [];
  const [ServiceID = '', peer = '', client, Method = '', host = '', path = '', User] = fields
    .slice(9)
    .map(printable);
  const Status = Math.max(0, Number(status) || 0);
  const server = /:\d+$/.test(name) ? name : '';
  const request = {
    id: `${time}/${number}`,
    endMicros: Number(time),
    isError: Status >= 500 || !hasEndedNormally(state),
    Client: client || peer,
    Method,
    Host: /^[\w.-]+$/.test(host) ? host : '',
    Path: path.startsWith('/') ? path : '',
    Status,
    DurationMs: Math.max(0, Number(ms) || 0),
    ServiceID,
    server,
    Reason: causeOf(cause, Status) ?? reasonOf(state, Status, backend, server),
    ...(User && { User }),
  };
  return [request];
}

/** Undoes HAProxy's `json`, and writes all bytes but printable ASCII as in a URL. HAProxy logs `-` for a missing value. */
function printable(text: string): string {
  const controls: Record<string, string> = { b: '%08', t: '%09', n: '%0A', f: '%0C', r: '%0D' };
  return (text === '-' ? '' : text)
    .replace(/\\u\w\w(\w\w)|\\(.)/g, (_, hex?: string, other = '') =>
      hex ? `%${hex.toUpperCase()}` : (controls[other] ?? other),
    )
    .replace(/[^!-~]/g, (character) => (character === ' ' ? '%20' : '%EF%BF%BD'));
}

/** By the value of txn.reason. */
const ruleReasons = new Map([
  ['address', "the route does not allow the client's address"],
  ['password', 'the password is missing or wrong'],
  ['attempts', 'the client sent too many wrong passwords'],
  ['rate', 'the client sent more requests than the rate of the route allows'],
  ['auth', 'the request ended before the authentication service had answered'],
  ['auth-refused', 'the authentication service refused the request'],
  ['auth-down', 'the authentication service is missing, or has no task that listens on the port after auth='],
  ['auth-slow', `the authentication service did not answer in ${authTimeoutSeconds} s`],
  [
    'auth-invalid',
    'the answer of the authentication service broke off, is not HTTP, or has too large headers',
  ],
  ['certificate', 'the host name has no certificate yet, and is not served over plain HTTP'],
  ['memory', "the node's visitors use all the memory that HAProxy may use"],
  ['route', "this node can't load the route"],
  ['path', 'this spelling of the path is refused, because the host has restricted paths'],
]);

/** By HAProxy's termination state, or by its first letter. That letter says who ended the request, and the second letter says in which phase. */
const stateReasons = new Map([
  ['CR', 'the client closed the connection before its request was complete'],
  ['cR', 'the client did not send its request in time'],
  ['C', 'the client closed the connection'],
  ['c', 'the client was silent for too long'],
  ['SC', 'the task refused the connection, or the TLS handshake with the task failed'],
  ['sC', 'the task did not accept the connection in time'],
  ['SH', 'the task closed the connection without a response'],
  ['sH', 'the task did not respond in time'],
  ['S', 'the task closed the connection during its response'],
  ['s', 'the task was silent for too long'],
  ['PR', 'the request is malformed, or its headers are too large'],
  ['PH', "the task's response is not valid HTTP, or its headers are too large"],
  ['PD', 'the body of the request or response is malformed'],
  ['R', 'the proxy ran out of memory or sockets'],
  ['K', 'the task was removed during the request'],
  ['D', 'the task stopped answering'],
]);

/** `cause` is the word of one of our rules, or HAProxy's description of a failed connection. */
function causeOf(cause: string, status: number): string | undefined {
  if (cause.includes('SSL handshake'))
    return 'the TLS handshake failed, perhaps because the host has no certificate';
  if (cause === 'password' && status === 503) return 'the node lacks the passwords of the route';
  return ruleReasons.get(cause);
}

/** `L` means that a rule has answered the request. */
function hasEndedNormally(state: string): boolean {
  return state === '--' || state.startsWith('L');
}

function reasonOf(state: string, status: number, backend: string, server: string): string {
  if (backend === 'unknown' && status === 404) return 'no service has a route for this host name and path';
  if (state === 'SC' && server === '') return 'the service has no task that is ready';
  if (hasEndedNormally(state)) return '';
  return stateReasons.get(state) ?? stateReasons.get(state[0]!) ?? `the proxy ended the request (${state})`;
}
