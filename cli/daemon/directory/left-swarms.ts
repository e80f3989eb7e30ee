/**
 * Keeps a manager's Raft log, keys, certificate and addresses for a week after a forced leave. The files are moved unchanged into a separate directory,
 * so encrypted files stay encrypted. They are moved back on request. If a power cut interrupts a move, the next start completes it (finishMoves).
 */
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { flushDirectory } from '../../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../../proto/runtime/runtime.ts';
import { settingsFile } from './node-settings.ts';

const directoryName = 'left';
const leaving = '.leaving';
const returning = '.returning';
/** The Raft log is moved first, so that nothing else has moved if that step fails. */
const parts = ['raft', 'certificates', settingsFile];
const keptMs = 7 * 24 * 3_600_000;
const removalIntervalMs = 3_600_000;

/** The kept state of a swarm. `name` is the time at which the node left it. */
export interface LeftSwarm {
  readonly name: string;
  readonly path: string;
  /** When the saved state expires, in milliseconds since the Unix epoch. */
  readonly untilMs: number;
}

/** Moves the node's swarm state into the directory of saved states. On failure, throws 'failed-precondition' and changes nothing. */
export async function setAside(dataDir: string, nowMs: number): Promise<LeftSwarm> {
  let leftMs = nowMs;
  while (existsSync(join(dirOf(dataDir), nameOf(leftMs)))) leftMs += 1_000;
  const name = nameOf(leftMs);
  const path = join(dirOf(dataDir), name);
  try {
    mkdirSync(path + leaving, { recursive: true, mode: 0o700 });
    await finishLeaving(dataDir, path);
  } catch (error) {
    move(path + leaving, dataDir);
    rmSync(path + leaving, { recursive: true, force: true });
    throw new ShoalError(
      'failed-precondition',
      `the state of this manager can't be moved to ${path}: ${messageOf(error)}. Move ${parts.join(', ')} out of ${dataDir} by hand and restart shoald`,
      { cause: error },
    );
  }
  return { name, path, untilMs: leftMs + keptMs };
}

/** Restores the saved state `name`, or the newest state for an empty name. The node must not be in a swarm. Throws 'not-found'. */
export async function bringBack(dataDir: string, name: string): Promise<void> {
  const names = leftSwarms(dataDir);
  const found = name === '' ? names.at(-1) : names.find((one) => one === name);
  if (found === undefined) {
    const kept = names.length === 0 ? 'nothing' : names.join(', ');
    throw new ShoalError(
      'not-found',
      `there is no saved state ${name === '' ? 'of a swarm' : `"${name}"`} to return to: ${dirOf(dataDir)} keeps the state from forced leaves for 7 days, and contains ${kept}`,
    );
  }
  const path = join(dirOf(dataDir), found);
  renameSync(path, path + returning);
  await finishReturning(dataDir, path);
}

/** Completes a setAside or bringBack that a power cut interrupted. */
export async function finishMoves(dataDir: string): Promise<void> {
  for (const entry of entriesOf(dirOf(dataDir))) {
    const path = join(dirOf(dataDir), entry);
    if (entry.endsWith(leaving)) await finishLeaving(dataDir, path.slice(0, -leaving.length));
    if (entry.endsWith(returning)) await finishReturning(dataDir, path.slice(0, -returning.length));
  }
}

/** Removes saved states that are older than a week, immediately and then every hour. */
export function removeExpired(dataDir: string, clock: Clock, log: Log): void {
  for (const name of leftSwarms(dataDir)) {
    if (leftAt(name) + keptMs > clock.now()) continue;
    const path = join(dirOf(dataDir), name);
    rmSync(path, { recursive: true, force: true });
    log.info({ path }, 'removed the saved state of a swarm that this node had left');
  }
  clock.after(removalIntervalMs, () => removeExpired(dataDir, clock, log));
}

async function finishLeaving(dataDir: string, path: string): Promise<void> {
  move(dataDir, path + leaving);
  renameSync(path + leaving, path);
  await flushDirectory(dirOf(dataDir));
  await flushDirectory(dataDir);
}

async function finishReturning(dataDir: string, path: string): Promise<void> {
  move(path + returning, dataDir);
  await flushDirectory(dataDir);
  rmSync(path + returning, { recursive: true });
}

function move(from: string, to: string): void {
  for (const part of parts) {
    if (!existsSync(join(from, part))) continue;
    rmSync(join(to, part), { recursive: true, force: true });
    renameSync(join(from, part), join(to, part));
  }
}

/** Returns the names of the saved states, oldest first. */
function leftSwarms(dataDir: string): string[] {
  return entriesOf(dirOf(dataDir)).filter((name) => !Number.isNaN(leftAt(name)));
}

function dirOf(dataDir: string): string {
  return join(dataDir, directoryName);
}

function entriesOf(path: string): string[] {
  return existsSync(path) ? readdirSync(path).sort() : [];
}

/** Formats a time like 2026-05-31T09-30-00Z. Colons are avoided, because some shells and archive programs treat them specially. */
function nameOf(leftMs: number): string {
  return `${new Date(leftMs).toISOString().slice(0, 19).replaceAll(':', '-')}Z`;
}

/** Parses the time in a saved state's name. Returns NaN for any other name. */
function leftAt(name: string): number {
  const match = /^(\d{4}-\d\d-\d\dT\d\d)-(\d\d)-(\d\d)Z$/.exec(name);
  return match ? Date.parse(`${match[1]}:${match[2]}:${match[3]}Z`) : Number.NaN;
}
